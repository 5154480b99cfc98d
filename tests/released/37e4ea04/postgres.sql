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

INSERT INTO public.tenure_lease VALUES ('billing', 1798285013176734, 1798285013176733, 6521097875607028455, 1, 'recorder-621-9f8e', 'recorder-621-9f8e', 5000, '2026-12-26 11:36:53.176733+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('failed', 1798285013649501, 1798285013649500, -4824807202564660607, 1, 'recorder-651-15d8', 'recorder-651-15d8', 5000, '2026-12-26 11:36:53.6495+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('nightly', 1798285014015886, 1798285014015885, 5020184962155672534, 1, 'recorder-671-6511', 'recorder-671-6511', 5000, '2026-12-26 11:36:54.015885+00', '1970-01-01 00:00:00+00', NULL, NULL);


--
-- Data for Name: tenure_lease_line; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_line VALUES (true, 1, '7723575312783397458/00000001', '1970-01-01 00:00:00+00', 5000);


--
-- Data for Name: tenure_lease_slots; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_slots VALUES ('failed', '2026-12-17', 1798285013487117);
INSERT INTO public.tenure_lease_slots VALUES ('nightly', '2026-12-17', 1798285013352196);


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


