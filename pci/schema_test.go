package pci

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestDecode_EnforcesSchema(t *testing.T) {
	const (
		hexA         = `"abababababababababababababababababababababababababababababababab"`
		key          = `"public_key":"`
		id           = `"0fe85c04-0000-4000-8000-ac5cda9b9ff0"`
		stamp        = `"2026-03-02T12:00:00.123456Z"`
		fields       = `["version","envelope_id","timestamp","nonce","sender","payload","metadata"]`
		nonce        = `"nonce":"01`
		ihsan        = `"ihsan_score":0.97`
		snr          = `"snr_score":0.9`
		agent        = `"agent-0"`
		policy       = `"policy_hash":` + hexA
		hexC         = `"cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd"`
		state        = `"state_hash":` + hexC
		data         = `"data":{"note":"n"}`
		pair         = `"😀"` // four bytes of UTF-8
		accepted     = Success
		badSchema    = RejectSchema
		badSignature = RejectSignature
	)
	long := func(n int) string { return `"` + strings.Repeat("x", n) + `"` }
	for _, c := range []struct {
		name, from, to string
		want           Code
	}{
		{"version", `"version":"1.0.0"`, `"version":"1.0.1"`, badSchema},
		{"version as a number", `"version":"1.0.0"`, `"version":1.0`, badSchema},
		{"version missing", `,"version":"1.0.0"`, ``, badSchema},
		{"version null", `"version":"1.0.0"`, `"version":null`, badSchema},
		{"unknown field first", `{"envelope_id"`, `{"a":1,"envelope_id"`, badSchema},
		{"unknown field in the middle", `"nonce":`, `"next":1,"nonce":`, badSchema},
		{"unknown field last", `"version":"1.0.0"`, `"version":"1.0.0","version2":1`, badSchema},
		{"unknown field with an escape", `"version":"1.0.0"`, `"version":"1.0.0","é":1`, badSchema},
		{"name in another case", `"nonce":`, `"Nonce":`, badSchema},
		{"name by escapes", `"nonce":`, `"\u006eonce":`, accepted},
		{"duplicate field", `"version":"1.0.0"`, `"version":"1.0.0","version":"1.0.0"`, badSchema},
		{"duplicate in data", data, `"data":{"a":1,"a":1}`, badSchema},

		{"UUID in upper case", id, strings.ToUpper(id), accepted},
		{"UUID nil", id, `"00000000-0000-0000-0000-000000000000"`, accepted},
		{"UUID without hyphens", id, `"0fe85c04000040008000ac5cda9b9ff0"`, badSchema},
		{"UUID in braces", id, `"{0fe85c04-0000-4000-8000-ac5cda9b9ff0}"`, badSchema},
		{"UUID as URN", id, `"urn:uuid:0fe85c04-0000-4000-8000-ac5cda9b9ff0"`, badSchema},
		{"UUID with a wrong digit", id, `"0fe85c0g-0000-4000-8000-ac5cda9b9ff0"`, badSchema},
		{"UUID with a shifted hyphen", id, `"0fe85c040-000-4000-8000-ac5cda9b9ff0"`, badSchema},
		{"UUID too long", id, `"0fe85c04-0000-4000-8000-ac5cda9b9ff00"`, badSchema},
		{"UUID empty", id, `""`, badSchema},
		{"UUID null", id, `null`, badSchema},
		{"UUID missing", `"envelope_id":` + id + `,`, ``, badSchema},

		{"timestamp null", stamp, `null`, badSchema},
		{"timestamp as a number", stamp, `1772452800`, badSchema},
		{"timestamp of no date", stamp, `"2026-02-30T12:00:00Z"`, badSchema},
		{"timestamp missing", `"timestamp":` + stamp + `,`, ``, badSchema},

		{"nonce with upper case", nonce, `"nonce":"0A`, badSchema},
		{"nonce with lower case", nonce, `"nonce":"0a`, accepted},
		{"nonce with another digit", nonce, `"nonce":"0g`, badSchema},
		{"nonce too long", nonce, `"nonce":"001`, badSchema},
		{"nonce too short", nonce, `"nonce":"1`, badSchema},
		{"nonce null", nonce, `"nonce":null,"nonce2":"`, badSchema},
		{"nonce missing", nonce, `"nonc":"01`, badSchema},

		{"public key with upper case", key, key + "A", badSchema},
		{"public key too long", key, key + "0", badSchema},
		{"public key missing", key, `"public_kez":"`, badSchema},

		{"ihsan 0", ihsan, `"ihsan_score":0`, accepted},
		{"ihsan 1", ihsan, `"ihsan_score":1`, accepted},
		{"ihsan 1.0", ihsan, `"ihsan_score":1.0`, accepted},
		{"ihsan 10e-1", ihsan, `"ihsan_score":10e-1`, accepted},
		{"ihsan negative zero", ihsan, `"ihsan_score":-0.0`, accepted},
		{"ihsan above 1", ihsan, `"ihsan_score":1.0000000000000003`, badSchema},
		{"ihsan below 0", ihsan, `"ihsan_score":-5e-324`, badSchema},
		{"ihsan infinite", ihsan, `"ihsan_score":1e999`, badSchema},
		{"ihsan NaN", ihsan, `"ihsan_score":NaN`, badSchema},
		{"ihsan as a string", ihsan, `"ihsan_score":"0.97"`, badSchema},
		{"ihsan true", ihsan, `"ihsan_score":true`, badSchema},
		{"ihsan null", ihsan, `"ihsan_score":null`, badSchema},
		{"ihsan missing", ihsan + `,`, ``, badSchema},
		{"snr 0", snr, `"snr_score":0.0`, accepted},
		{"snr above 1", snr, `"snr_score":2`, badSchema},
		{"snr missing", snr + `,`, ``, badSchema},
		{"urgency BATCH", `"REAL_TIME"`, `"BATCH"`, accepted},
		{"urgency in lower case", `"REAL_TIME"`, `"batch"`, badSchema},
		{"urgency empty", `"REAL_TIME"`, `""`, badSchema},
		{"urgency null", `"REAL_TIME"`, `null`, badSchema},
		{"metadata with more", `"REAL_TIME"`, `"BATCH","x":1`, badSchema},
		{"metadata as an array", `"metadata":{`, `"metadata":[],"metadatb":{`, badSchema},

		{"SAT", `"PAT"`, `"SAT"`, accepted},
		{"agent_type in lower case", `"PAT"`, `"pat"`, badSchema},
		{"agent_type another", `"PAT"`, `"BOT"`, badSchema},
		{"agent_id at the limit", agent, long(AgentIDBytesMax), accepted},
		{"agent_id above the limit", agent, long(AgentIDBytesMax + 1), badSchema},
		{"agent_id counts bytes", agent, `"` + strings.Repeat("😀", AgentIDBytesMax/4) + `"`, accepted},
		{"agent_id counts bytes, above", agent, `"` + strings.Repeat("😀", AgentIDBytesMax/4) + `x"`, badSchema},
		{"agent_id with any letters", agent, pair, accepted},
		{"agent_id with a colon", agent, `"a:b"`, badSchema},
		{"agent_id with a line feed", agent, `"a\nb"`, badSchema},
		{"agent_id with DEL", agent, `"a\u007f"`, badSchema},
		{"agent_id with a C1 control", agent, `"a\u0085"`, badSchema},
		{"agent_id with NUL", agent, `"\u0000"`, badSchema},
		{"agent_id as a number", agent, `7`, badSchema},
		{"sender with more", `"agent_type":"PAT"`, `"agent_type":"PAT","x":1`, badSchema},

		{"action any string", `"session.transition"`, `"no such action"`, accepted},
		{"action as an array", `"session.transition"`, `["session.transition"]`, badSchema},
		{"action missing", `"action":"session.transition",`, ``, badSchema},
		{"data empty", data, `"data":{}`, accepted},
		{"data with anything", data, `"data":{"a":[null,{"b":1.5e300}]}`, accepted},
		{"data as an array", data, `"data":[]`, badSchema},
		{"data as a string", data, `"data":"{}"`, badSchema},
		{"data null", data, `"data":null`, badSchema},
		{"data missing", data + `,`, ``, badSchema},
		{"data with an infinite number", data, `"data":{"a":1e999}`, badSchema},
		{
			"data at the depth limit", data,
			`"data":{"a":` + strings.Repeat("[", DepthMax-3) + strings.Repeat("]", DepthMax-3) + `}`, accepted,
		},
		{
			"data above the depth limit", data,
			`"data":{"a":` + strings.Repeat("[", DepthMax-2) + strings.Repeat("]", DepthMax-2) + `}`, badSchema,
		},
		{"policy_hash empty", policy, `"policy_hash":""`, accepted},
		{"policy_hash any string", policy, `"policy_hash":"none"`, accepted},
		{"policy_hash at the limit", policy, `"policy_hash":` + long(PolicyHashBytesMax), accepted},
		{"policy_hash above the limit", policy, `"policy_hash":` + long(PolicyHashBytesMax+1), badSchema},
		{"policy_hash null", policy, `"policy_hash":null`, badSchema},
		{"policy_hash missing", policy + `,`, ``, badSchema},
		{"state_hash empty", state, `"state_hash":""`, accepted},
		{"state_hash too short", state, `"state_hash":"cd"`, badSchema},
		{"state_hash in upper case", hexC, strings.ToUpper(hexC), badSchema},
		{"state_hash null", state, `"state_hash":null`, badSchema},
		{"state_hash missing", `,` + state, ``, badSchema},

		{"algorithm", `"ed25519"`, `"Ed25519"`, badSchema},
		{"algorithm missing", `"algorithm":"ed25519",`, ``, badSchema},
		{
			"signed_fields in another order", fields, replaceOnce(t, fields, `"sender","payload"`, `"payload","sender"`),
			badSchema,
		},
		{"signed_fields with fewer", fields, replaceOnce(t, fields, `,"metadata"`, ``), badSchema},
		{"signed_fields with more", fields, replaceOnce(t, fields, `"metadata"`, `"metadata","signature"`), badSchema},
		{"signed_fields null", fields, `null`, badSchema},
		{"signed_fields by escapes", fields, replaceOnce(t, fields, `"nonce"`, `"n\u006fnce"`), accepted},
		{"signature with more", `"algorithm"`, `"a":1,"algorithm"`, badSchema},
		{"signature value null", `"value":"`, `"value":null,"valuf":"`, badSchema},
		{"signature value too long", `"value":"`, `"value":"00`, badSignature},
		{"signature value no hex", `"value":"`, `"value":"zz`, badSignature},
		{"signature value missing", `"value":"`, `"valud":"`, badSchema},
	} {
		t.Run(c.name, func(t *testing.T) {
			wire := replaceOnce(t, smallCanonicalEnvelope(t), c.from, c.to)
			e, err := Decode([]byte(wire))
			if got := CodeOf(err); got != c.want {
				t.Fatalf("%v, want %v; error: %v", got, c.want, err)
			}
			if (err == nil) != (e != nil) {
				t.Errorf("envelope %v beside error %v", e, err)
			}

			var r *Reject
			if errors.As(err, &r) && (r.Detail == "" || len(r.Detail) > 400) {
				t.Errorf("detail of %d bytes: %s", len(r.Detail), r.Detail)
			}
		})
	}
}

func TestParseTimestamp(t *testing.T) {
	for _, s := range []string{
		"2026-03-02T12:00:00Z", "2026-03-02T12:00:00.1Z", "2026-03-02T12:00:00.123456Z", "2026-03-02T23:59:59.999999Z",
		"2024-02-29T00:00:00Z",
		"2000-02-29T00:00:00Z", "0000-01-01T00:00:00Z", "9999-12-31T23:59:59.999999Z", "1969-12-31T23:59:59.5Z",
		"2026-03-02T12:00:00.000000Z",
	} {
		want, err := time.Parse(time.RFC3339Nano, s)
		if err != nil {
			t.Fatal(err)
		}
		if micros, ok := parseTimestamp(s); !ok || micros != want.UnixMicro() {
			t.Errorf("%s: %d %v, want %d", s, micros, ok, want.UnixMicro())
		}
	}
	for _, s := range []string{
		"", "Z", "2026-03-02", "2026-03-02T12:00:00", "2026-03-02T12:00:00z", "2026-03-02t12:00:00Z",
		"2026-03-02 12:00:00Z",
		"2026-03-02T12:00:00+00:00", "2026-03-02T12:00:00-00:00", "2026-03-02T12:00:00.Z", "2026-03-02T12:00:00,5Z",
		"2026-03-02T12:00:00.1234567Z",
		"2026-03-02T12:00:00.12345aZ", "2026-03-02T12:00:00. 1Z", "2026-03-02T12:00:00.-1Z", "2026-03-02T12:00Z",
		"2026-3-2T12:00:00Z", "2026-03-02T1:00:00Z",
		"2026-02-29T00:00:00Z", "2025-02-29T00:00:00Z", "1900-02-29T00:00:00Z", "2026-02-30T00:00:00Z",
		"2026-04-31T00:00:00Z", "2026-00-01T00:00:00Z",
		"2026-13-01T00:00:00Z", "2026-01-00T00:00:00Z", "2026-01-32T00:00:00Z", "2026-01-01T24:00:00Z",
		"2026-01-01T23:60:00Z", "2026-12-31T23:59:60Z",
		"+2026-03-02T12:00:00Z", "12026-03-02T12:00:00Z", " 2026-03-02T12:00:00Z", "2026-03-02T12:00:00Z ",
		"２026-03-02T12:00:00Z",
	} {
		if micros, ok := parseTimestamp(s); ok {
			t.Errorf("%s passed as %d", s, micros)
		}
	}
}
