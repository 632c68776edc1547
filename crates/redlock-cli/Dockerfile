# An image with the program, its manual and a shell. Build it in the root of the repository:
#
#   cargo xtask dist
#   docker build -f crates/redlock-cli/Dockerfile -t redlock target/dist
#
# The program is static, so the image of a job can copy it, whatever its distribution is:
#
#   COPY --from=redlock /usr/local/bin/redlock /usr/local/bin/

# Alpine has the CA certificates that rediss:// needs without --tls-ca.
FROM alpine:3.25
COPY bin /usr/local/bin
COPY share/doc /usr/local/share/doc
COPY share/licenses /usr/local/share/licenses
USER 65534:65534
# If this fails, the program is for another architecture than the image: give `cargo xtask dist` a --target.
RUN ["/usr/local/bin/redlock", "--version"]
ENTRYPOINT ["/usr/local/bin/redlock"]
CMD ["--help"]
