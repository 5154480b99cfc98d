CREATE TABLE IF NOT EXISTS outbox (id bigserial PRIMARY KEY, message text NOT NULL);
-- Stands in for a message broker. Each row notes the leader that delivered it.
CREATE TABLE IF NOT EXISTS delivered (position bigserial PRIMARY KEY, message text NOT NULL, token bigint NOT NULL);
CREATE TABLE IF NOT EXISTS reports (slot text PRIMARY KEY, messages bigint NOT NULL);
