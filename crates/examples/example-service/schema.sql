CREATE TABLE orders (
    id    BIGINT PRIMARY KEY,
    state TEXT   NOT NULL DEFAULT 'paid',
    fence BIGINT NOT NULL DEFAULT 0  -- the largest fencing token that this row has seen
);

CREATE TABLE payments (order_id BIGINT NOT NULL);
