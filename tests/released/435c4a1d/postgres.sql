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

INSERT INTO public.tenure_lease VALUES ('billing', 1799084794149265, 1799084794149264, 1983688566675541402, 1, 'recorder-3241-a051', 'recorder-3241-a051', 4800, '2027-01-04 17:46:34.149264+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/retried', 1799084803131523, 1799084803131522, -8374921366539979175, 1, 'recorder-3364-73ac', 'recorder-3364-73ac', 15000, '2027-01-04 17:46:43.131522+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('failed', 1799084794259252, 1799084794259251, 5211332889841354541, 1, 'recorder-3262-08f5', 'recorder-3262-08f5', 15000, '2027-01-04 17:46:34.259251+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('nightly', 1799084794393723, 1799084794393722, -1465679564707524155, 1, 'recorder-3281-1ddc', 'recorder-3281-1ddc', 15000, '2027-01-04 17:46:34.393722+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report!standby1', 0, 0, 8487323181818947198, 1, 'recorder-3327-32b4', 'recorder-3327-32b4', 0, '2027-01-04 17:46:35.715734+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('poll', 1799084809445412, 1799084809445411, 4554885802154193745, 1, 'recorder-3436-ab1d', 'recorder-3436-ab1d', 15000, '2027-01-04 17:46:49.445411+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report', 1799084801919490, 1799084801919489, -644485623044716872, 1, 'recorder-3359-19c9', '', 15000, '2027-01-04 17:46:41.919489+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('web', 1799084809845959, 1799084809845958, 2785248535702311944, 1, 'recorder-3456-b516', 'recorder-3456-b516', 4800, '2027-01-04 17:46:49.845958+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('shop/true-5125e8c0', 1799084811370256, 1799084811370255, 9103553197701091006, 1, 'recorder-3495-4672', 'recorder-3495-4672', 15000, '2027-01-04 17:46:51.370255+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('paused!paused', 0, 0, 0, 0, '', 'true', 0, '2027-01-04 17:46:54.859859+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('paused', 1799084814746943, 1799084814746942, -1053132439818425287, 1, 'recorder-3727-c007', 'recorder-3727-c007', 15000, '2027-01-04 17:46:54.746942+00', '1970-01-01 00:00:00+00', NULL, '2027-01-04 17:46:54.859859+00');
INSERT INTO public.tenure_lease VALUES ('paused!standby1', 0, 0, 7714505561900009796, 1, 'recorder-3740-08a1', 'recorder-3740-08a1', 0, '2027-01-04 17:46:54.981125+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('flaky', 1799084812954231, 1799084812954230, -3798674876903709403, 1, 'recorder-3622-1cb5', 'recorder-3622-1cb5', 15000, '2027-01-04 17:46:52.95423+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('retired', 1799084813165349, 1799084813165348, 39480550202474723, 1, 'recorder-3637-4912', 'recorder-3637-4912', 15000, '2027-01-04 17:46:53.165348+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('repaired', 1799084813509893, 1799084813509892, -1631713036419087586, 1, 'recorder-3656-2f5c', 'recorder-3656-2f5c', 15000, '2027-01-04 17:46:53.509892+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('dropped', 1799084814091045, 1799084814091044, -8877305079070038997, 1, 'recorder-3689-0285', 'recorder-3689-0285', 15000, '2027-01-04 17:46:54.091044+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('!floor', 1796492819017156, 0, 0, 0, '', '', 0, '2027-01-04 17:46:59.123127+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('!failover', 0, 0, 0, 0, '', '7727010350447279245/00000001 1799084834383123', 0, '2027-01-04 17:46:59.383123+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!standby1', 0, 0, 5245060382534955013, 1, 'c', 'c', 59800, '2027-01-04 17:46:57.587841+00', '2027-01-04 17:47:57.387841+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!standby2', 0, 0, 7095372511756869495, 1, 'b', 'b', 0, '2027-01-04 17:46:58.226265+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!paused', 0, 0, 0, 0, '', 'false', 0, '2027-01-04 17:46:58.317979+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved', 1799084817380557, 1799084817380556, 7095372511756869495, 1, 'b', 'b', 4800, '2027-01-04 17:46:57.380556+00', '1970-01-01 00:00:00+00', NULL, '2027-01-04 17:46:58.317979+00');
INSERT INTO public.tenure_lease VALUES ('promoted!standby1', 0, 0, 519275752100219637, 1, 'recorder-3866-7b46', 'recorder-3866-7b46', 0, '2027-01-04 17:46:59.388087+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('promoted', 1799084834385213, 1799084834385212, 519275752100219637, 1, 'recorder-3866-7b46', 'recorder-3866-7b46', 4800, '2027-01-04 17:47:14.385212+00', '1970-01-01 00:00:00+00', NULL, NULL);


--
-- Data for Name: tenure_lease_line; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_line VALUES (true, 1, '7727010350447279245/00000001', '2027-01-04 17:47:14.383123+00', 15000);


--
-- Data for Name: tenure_lease_slots; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_slots VALUES ('nightly!runs', '{"format":1,"job":{"expectations":{"follow_up":[1799084794201679,{}]},"first_started":1799084794207140,"last_success":{"attempt":1,"ended":1799084794215299,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1799084794207140,"token":1799084794201679},"runs":[{"attempt":1,"ended":1799084794215299,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1799084794207140,"token":1799084794201679}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed!runs', '{"format":1,"job":{"expectations":{"follow_up":[1799084794259251,{}]},"first_started":1799084794265274,"runs":[{"attempt":1,"ended":1799084794273260,"host":"recorder","result":{"failed":{"code":1}},"slot":"2026-12-17","started":1799084794265274,"token":1799084794259251}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed', '2026-12-17 #000017990847942592512 recorder-3262-08f5, user root, false !00001799084794259251>2026-12-17', 1799084794259251);
INSERT INTO public.tenure_lease_slots VALUES ('nightly', '2026-12-17 #000017990847942016793 recorder-3252-9444, user root, true !00001799084794201679>2026-12-17', 1799084794201679);
INSERT INTO public.tenure_lease_slots VALUES ('team/report', 'v4 #000017990847997123852 recorder-3338-15b5, user root, sh !00001799084799712385>v4', 1799084799712385);
INSERT INTO public.tenure_lease_slots VALUES ('poll!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"deadline":[4952684804024262,4952684806000000],"follow_up":[1799084809445411,{"next_deadline":4952684809499350,"next_tick":1799084810000000}],"last_final":1799084804150896},"first_started":1799084804163933,"gaps":{"latest":[{"count":1,"first":1799084806000000,"last":1799084806000000,"until":1799084808000000}],"total":1},"last_success":{"attempt":1,"ended":1799084809499350,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-04T18:46:48.000+01:00","started":1799084809470817,"token":1799084809445411},"runs":[{"attempt":1,"ended":1799084804194407,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-04T18:46:44.000+01:00","started":1799084804163933,"token":1799084804150896},{"attempt":1,"ended":1799084809499350,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-04T18:46:48.000+01:00","started":1799084809470817,"token":1799084809445411}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('poll', '2027-01-04T17:46:48.000Z #000017990848094454113 recorder-3436-ab1d, user root, /bin/sh !00001799084809445411>2027-01-04T17:46:48.000Z', 1799084809445411);
INSERT INTO public.tenure_lease_slots VALUES ('web!service', '{"format":1,"work":{"failures":[{"at":1799084809887368,"exit":{"code":3},"id":"recorder-3456-b516","reason":"crashed","sequence":1,"token":1799084809845958}],"service":{"failures":1,"last_exit":{"signal":15},"restarts":1,"sequence":6,"since":1799084811081179,"state":"stopping","token":1799084809845958},"tenures":[{"cause":null,"ended":1799084811083728,"id":"recorder-3456-b516","joined_at":1799084809837199,"reason":"resigned","started":1799084809856594,"token":1799084809845958}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/report!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1799084801919489,{}],"last_final":1799084799712385},"first_started":1799084794564782,"last_success":{"attempt":2,"ended":1799084795601514,"host":"recorder","result":"succeeded","slot":"v1","started":1799084795591416,"token":1799084795586811},"runs":[{"attempt":1,"ended":1799084794575390,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1799084794564782,"token":1799084794559574},{"attempt":2,"ended":1799084795601514,"host":"recorder","result":"succeeded","slot":"v1","started":1799084795591416,"token":1799084795586811},{"attempt":1,"ended":null,"host":"recorder","result":"lost","slot":"v2","started":1799084795656009,"token":1799084795650916},{"attempt":1,"ended":1799084799664784,"host":"recorder","result":"timed_out","slot":"v3","started":1799084798661608,"token":1799084798655479},{"attempt":1,"ended":1799084799726098,"host":"recorder","result":{"failed":{"signal":9}},"slot":"v4","started":1799084799717217,"token":1799084799712385},{"attempt":1,"ended":1799084799827400,"host":"recorder","is_backfill":true,"result":"succeeded","slot":"v0","started":1799084799817940,"token":1799084799813650},{"attempt":1,"ended":1799084801930925,"host":"recorder","reason":"start_failed","result":{"failed":{"code":127}},"slot":"v5","started":1799084801930861,"token":1799084801919489}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried!runs', '{"format":1,"job":{"expectations":{"follow_up":[1799084803131522,{}]},"first_started":1799084802082850,"runs":[{"attempt":1,"ended":1799084802109669,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1799084802082850,"token":1799084802056914},{"attempt":2,"ended":1799084803173130,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1799084803145547,"token":1799084803131522}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried', 'v1 #000017990848031315222 recorder-3364-73ac, user root, false !00001799084803131522>v1', 1799084803131522);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1799084811370255,{"next_deadline":4952684811399448,"next_tick":1830294000000000}]},"first_started":1799084811383670,"last_success":{"attempt":1,"ended":1799084811399448,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1799084811383670,"token":1799084811370255},"runs":[{"attempt":1,"ended":1799084811399448,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1799084811383670,"token":1799084811370255}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0', '2019-12-31T23:00:00.000Z #000017990848113702553 recorder-3495-4672, user root, /bin/sh !00001799084811370255>2019-12-31T23:00:00.000Z', 1799084811370255);
INSERT INTO public.tenure_lease_slots VALUES ('flaky', 'v11 #000017990848129542303 recorder-3622-1cb5, user root, test !00001799084812954230>v11', 1799084812954230);
INSERT INTO public.tenure_lease_slots VALUES ('retired', 'v1 #000017990848131653483 recorder-3637-4912, user root, true !00001799084813165348>v1', 1799084813165348);
INSERT INTO public.tenure_lease_slots VALUES ('flaky!runs', '{"format":1,"job":{"dropped":{"count":2,"last":[1799084811788437,1799084811815657]},"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1799084812954230,{}],"last_final":1799084812825103},"first_started":1799084811678833,"last_success":{"attempt":1,"ended":1799084812996800,"host":"recorder","result":"succeeded","slot":"v11","started":1799084812974826,"token":1799084812954230},"runs":[{"attempt":1,"ended":1799084812071382,"host":"recorder","result":"succeeded","slot":"v04","started":1799084812060384,"token":1799084812046556},{"attempt":1,"ended":1799084812204954,"host":"recorder","result":"succeeded","slot":"v05","started":1799084812185615,"token":1799084812171081},{"attempt":1,"ended":1799084812356140,"host":"recorder","result":"succeeded","slot":"v06","started":1799084812334819,"token":1799084812313911},{"attempt":1,"ended":1799084812482693,"host":"recorder","result":"succeeded","slot":"v07","started":1799084812462842,"token":1799084812453089},{"attempt":1,"ended":1799084812623070,"host":"recorder","result":"succeeded","slot":"v08","started":1799084812602848,"token":1799084812585228},{"attempt":1,"ended":1799084812738346,"host":"recorder","result":"succeeded","slot":"v09","started":1799084812720996,"token":1799084812698821},{"attempt":1,"ended":1799084812856531,"host":"recorder","result":"succeeded","slot":"v10","started":1799084812838852,"token":1799084812825103},{"attempt":1,"ended":1799084812996800,"host":"recorder","result":"succeeded","slot":"v11","started":1799084812974826,"token":1799084812954230}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('paused!runs', '{"format":1,"job":{"expectations":{"follow_up":[1799084814746942,{}]},"first_started":1799084814766724,"last_success":{"attempt":1,"ended":1799084814783647,"host":"recorder","result":"succeeded","slot":"v1","started":1799084814766724,"token":1799084814746942},"runs":[{"attempt":1,"ended":1799084814783647,"host":"recorder","result":"succeeded","slot":"v1","started":1799084814766724,"token":1799084814746942}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('paused', 'v1 #000017990848147469423 recorder-3727-c007, user root, true !00001799084814746942>v1', 1799084814746942);
INSERT INTO public.tenure_lease_slots VALUES ('repaired', 'v1 #000017990848135098922 recorder-3656-2f5c, user root, false !00001799084813509892>v1', 1799084813509892);
INSERT INTO public.tenure_lease_slots VALUES ('repaired!runs', '{"format":1,"job":{"expectations":{"acknowledged":1799084813509892,"follow_up":[1799084813509892,{}]},"first_started":1799084813534812,"runs":[{"attempt":1,"ended":1799084813552738,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1799084813534812,"token":1799084813509892}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('moved!service', '{"format":1,"work":{"service":{"failures":0,"last_exit":{"signal":15},"restarts":0,"sequence":3,"since":1799084818214636,"state":"stopping","token":1799084817380556},"tenures":[{"cause":null,"ended":1799084817367316,"id":"a","joined_at":1799084816355566,"reason":"transferred","started":1799084816377557,"token":1799084816366768},{"cause":null,"ended":1799084818218982,"id":"b","joined_at":1799084816707602,"reason":"evicted","started":1799084817389873,"token":1799084817380556}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('leap!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"crontab":"planned/cron-2d354ca4","deadline":[4952684818607607,4988995200000000],"follow_up":[0,{"next_deadline":4988995200000000,"next_tick":1835395200000000}],"schedule":2646718738},"first_started":1799084818607607,"runs":[]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('dropped', '2027-01-04T17:46:54.000Z #000017990848140910443 recorder-3689-0285, user root, /bin/sh !00001799084814091044>2027-01-04T17:46:54.000Z', 1799084814091044);
INSERT INTO public.tenure_lease_slots VALUES ('dropped!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"crontab":"edited/cron-3542fa07","deadline":[4952684813824167,4952684814000000],"follow_up":[1799084814091044,{"next_deadline":4952684814133198,"next_tick":1799084816000000}],"removed":[1799084814091044,1799084814397566]},"first_started":1799084814111892,"last_success":{"attempt":1,"ended":1799084814133198,"host":"recorder","result":"succeeded","schedule":2706848921,"slot":"2027-01-04T17:46:54.000Z","started":1799084814111892,"token":1799084814091044},"runs":[{"attempt":1,"ended":1799084814133198,"host":"recorder","result":"succeeded","schedule":2706848921,"slot":"2027-01-04T17:46:54.000Z","started":1799084814111892,"token":1799084814091044}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('kept!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"crontab":"edited/cron-3542fa07","deadline":[4952684814397597,4952684816000000],"follow_up":[0,{"next_deadline":4952684816000000,"next_tick":1799084816000000}],"schedule":2706848921},"first_started":1799084814397597,"runs":[]}}', 0);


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


