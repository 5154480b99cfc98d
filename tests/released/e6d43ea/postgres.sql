--
-- PostgreSQL database dump
--


-- Dumped from database version 15.18 (Debian 15.18-0+deb12u1)
-- Dumped by pg_dump version 15.18 (Debian 15.18-0+deb12u1)

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: tenure_lease; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.tenure_lease (
    election text NOT NULL COLLATE pg_catalog."C",
    revision bigint NOT NULL,
    token bigint NOT NULL,
    process bigint NOT NULL,
    session bigint NOT NULL,
    candidate text NOT NULL,
    value text NOT NULL,
    ttl_ms bigint NOT NULL,
    since timestamp with time zone NOT NULL,
    expires_at timestamp with time zone NOT NULL,
    reserved_for text,
    reserved_until timestamp with time zone
)
WITH (fillfactor='50');


--
-- Name: tenure_lease_line; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.tenure_lease_line (
    only_row boolean DEFAULT true NOT NULL,
    format integer NOT NULL,
    lineage text NOT NULL,
    quiet_until timestamp with time zone NOT NULL,
    longest_ms bigint NOT NULL,
    CONSTRAINT tenure_lease_line_only_row_check CHECK (only_row)
);


--
-- Name: tenure_lease_slots; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.tenure_lease_slots (
    election text NOT NULL COLLATE pg_catalog."C",
    slot text NOT NULL COLLATE pg_catalog."C",
    token bigint NOT NULL
);


--
-- Data for Name: tenure_lease; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease VALUES ('billing', 1797736974812586, 1797736974812585, 6684313818288851772, 1, 'vm-694-7107', 'vm-694-7107', 5000, '2026-12-20 03:22:54.812585+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('nightly', 1797736974961020, 1797736974961019, -6570358721307412749, 1, 'vm-706-bdda', 'vm-706-bdda', 5000, '2026-12-20 03:22:54.961019+00', '1970-01-01 00:00:00+00', NULL, NULL);


--
-- Data for Name: tenure_lease_line; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_line VALUES (true, 1, '7721221505473462936/00000001', '1970-01-01 00:00:00+00', 5000);


--
-- Data for Name: tenure_lease_slots; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_slots VALUES ('nightly', '2026-12-17', 1797736974961019);


--
-- Name: tenure_lease_line tenure_lease_line_pkey; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.tenure_lease_line
    ADD CONSTRAINT tenure_lease_line_pkey PRIMARY KEY (only_row);


--
-- Name: tenure_lease tenure_lease_pkey; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.tenure_lease
    ADD CONSTRAINT tenure_lease_pkey PRIMARY KEY (election);


--
-- Name: tenure_lease_slots tenure_lease_slots_pkey; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.tenure_lease_slots
    ADD CONSTRAINT tenure_lease_slots_pkey PRIMARY KEY (election);


--
-- Name: tenure_lease_process; Type: INDEX; Schema: public; Owner: -
--

CREATE INDEX tenure_lease_process ON public.tenure_lease USING btree (process, session);


--
-- PostgreSQL database dump complete
--


