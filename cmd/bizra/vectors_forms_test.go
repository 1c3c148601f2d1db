package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/zeebo/blake3"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/testregion"
)

// The cases in this file break one rule each. The forger signs everything again, so that no other rule refuses them.
// A row has a name, the step that fails, and pairs of a text and its replacement.

func find(pattern, text string) string { return regexp.MustCompile(pattern).FindString(text) }

func canonical(text string) []byte {
	return must(pci.Parse([]byte(text), pci.Limits{DepthMax: pci.DepthMax + 1})).AppendCanonical(nil)
}

// newSessionBundle returns a lone region's bundle of a new session, with its state, and the key of its agent.
func (f *forger) newSessionBundle() (*fsmtest.Federation, certificate.Bundle, *pci.PrivateKey) {
	fed := fsmtest.New(1, 1, fsmtest.OpenRegistration)
	r, alice := testregion.New(f.t, fed, "a"), fed.Agent("alice", testregion.GenesisMillis)
	r.Accept(alice.Sign("session.open", map[string]any{"region": "a", "session": "s1"}, ""))
	return fed, *r.Bundle(r.Seal(), 0, "s1"), alice.Key
}

// rewrite edits the second of two entries and certifies it. With a key, it signs the proof again. The head follows the
// proof.
func (f *forger) rewrite(
	fed *fsmtest.Federation, b certificate.Bundle, key *pci.PrivateKey, edits ...string,
) *certificate.Bundle {
	was := must(entry.Parse(b.Entry.Data)).Envelope
	text := canonical(f.edit(string(b.Entry.Data), edits...))
	envelope, _ := must(pci.Parse(text, pci.Limits{DepthMax: pci.DepthMax + 1})).Get("envelope")
	digest := blake3.Sum256(regexp.MustCompile(`"signature":(null|{[^}]*}),`).ReplaceAll(envelope.AppendCanonical([]byte("bizra-pci-v1:")), nil))
	b.Entry.Data = bytes.Replace(text, fmt.Appendf(nil, "%x", was.Digest()), fmt.Appendf(nil, "%x", digest), 1)
	if key != nil {
		b.Entry.Data = bytes.Replace(b.Entry.Data, fmt.Appendf(nil, "%x", was.Signature.Value), fmt.Appendf(nil, "%x", fsmtest.Sign(key, digest[:])), 1)
	}

	c := must(checkpoint.ParseUnverified(b.Certificate))
	c.Root = tlog.NodeHash(b.Entry.Path[0], merkle.LeafHash(b.Entry.Data))
	b.Certificate = testregion.Certify(f.t, fed, c)
	return &b
}

// nextDigit sets one of the padding bits of a text in base64.
func nextDigit(text string) string {
	i := strings.IndexByte(text, '=') - 1
	return text[:i] + string(text[i]+1) + text[i+1:]
}

func (f *forger) addFormCases() {
	fed, b, _ := f.newSessionBundle()
	text := string(must(b.Marshal()))
	hash := fmt.Sprintf("%x", b.Entry.Path[0][:])
	chunk := base64.StdEncoding.EncodeToString(b.State.Chunk[:])
	state := find(`"state":{.*?}`, text)
	for _, c := range [][]string{
		{"no text", "form", text, ""},
		{"an array as the bundle", "form", text, "[]"},
		{"a byte order mark", "form", "{", "\ufeff{"},
		{"a value after the bundle", "form", "}\n", "}{}"},
		{"a form feed as white space", "form", "{", "{\f"},
		{"fields in another order", "", `,"format":2`, "", "{", `{"format":2,`},
		{"an escaped name in the entry", "", `"kind"`, `"\u006Bind"`},
		{"a field twice, once with an escape", "form", `"format":2`, `"format":2,"form\u0061t":2`},
		{"a field twice in the entry", "form", `"code":0`, `"code":6,"code":0`},
		{"a field __proto__", "form", `"format":2`, `"format":2,"__proto__":{}`},
		{"no documents", "form", `"documents":[],`, ""},
		{"null as the documents", "form", `"documents":[]`, `"documents":null`},
		{"a text as a document", "form", `"documents":[]`, `"documents":[{"document":"{}"}]`},
		{"format 2.0", "form", `"format":2`, `"format":2.0`},
		{"a text as the format", "form", `"format":2`, `"format":"2"`},
		{"true as the index", "form", `{"index":1`, `{"index":true`},
		{"an index with an exponent", "form", `{"index":1`, `{"index":1e0`},
		{"an index of 65 bits", "form", `{"index":1`, `{"index":18446744073709551617`},
		{"an index beyond the ledger", "inclusion", `{"index":1`, `{"index":3`},
		{"a negative index", "inclusion", `{"index":1`, `{"index":-1`},
		{"an unknown field of the inclusion", "form", `{"index":1`, `{"size":2,"index":1`},
		{"NaN", "form", `"code":0`, `"code":NaN`},
		{"a number beyond every float", "form", `"code":0`, `"code":1e999`},
		{"a number of 512 characters", "inclusion", `"code":0`, `"code":0.` + strings.Repeat("0", 510)},
		{"a number of 513 characters", "form", `"code":0`, `"code":0.` + strings.Repeat("0", 511)},
		{"a signed number in another spelling", "inclusion", `"snr_score":1.0`, `"snr_score":1.00`},
		{"half a surrogate pair", "form", `"alice"`, `"\ud800"`},
		{"a tab in a text", "form", `"alice"`, "\"\t\""},
		{"35 levels", "inclusion", `"code":0`, `"code":` + strings.Repeat("[", 32) + strings.Repeat("]", 32)},
		{"36 levels", "form", `"code":0`, `"code":` + strings.Repeat("[", 33) + strings.Repeat("]", 33)},
		{"a hash in upper case", "form", hash, strings.ToUpper(hash)},
		{"a newline after a hash", "form", hash, hash + `\n`},
		{"a path that is too short", "inclusion", `"` + hash + `"`, ""},
		{"a path that is too long", "inclusion", hash, hash + `","` + hash},
		{"no texts", "", `"format":2`, `"format":2,"attachments":[]`},
		{"null as the texts", "form", `"format":2`, `"format":2,"attachments":null`},
		{"a short salt", "form", `"format":2`, `"format":2,"attachments":[{"salt":"00","text":"a"}]`},
		{"null as the state", "form", state, `"state":null`},
		{"base64 without padding", "form", chunk, strings.TrimRight(chunk, "=")},
		{"base64 with unused bits", "form", chunk, nextDigit(chunk)},
		{
			"base64 with a newline", "form",
			`"record":"` + find(`.{4}`, base64.StdEncoding.EncodeToString(b.State.Record)),
			`"record":"\n` + find(`.{4}`, base64.StdEncoding.EncodeToString(b.State.Record)),
		},
		{"a short chunk", "form", chunk, chunk[4:]},
		{"a chunk with a further bit", "state", chunk, chunk[:8] + "B" + chunk[9:]},
		{"another rest of the state", "state", fmt.Sprintf("%x", b.State.Rest[:]), hash},
		{"a path of the state that is too long", "state", `"path":[]`, `"path":["` + hash + `"]`},
	} {
		f.add(c[0], c[1], fed, &b, c[2:]...)
	}
}

func (f *forger) addSignedNoteCases() {
	fed := fsmtest.New(2, 1, fsmtest.OpenRegistration)
	b := f.newStepBundle(fed)
	text := string(b.Certificate)
	lines := strings.SplitAfter(text, "\n")
	body := strings.Join(lines[:6], "")
	own := lines[7]
	other := lines[8]
	flip := func(line string, at int) string {
		signature := must(base64.StdEncoding.DecodeString(strings.Fields(line)[2]))
		signature[at] ^= 1
		return strings.Replace(line, strings.Fields(line)[2], base64.StdEncoding.EncodeToString(signature), 1)
	}

	for _, c := range [][]string{
		{"no signature lines", "document", own + other, ""},
		{"no newline after the last signature", "document", other, strings.TrimSpace(other)},
		{"a line that is no signature", "document", other, other + "note\n"},
		{"a carriage return after a signature", "document", other, strings.TrimSpace(other) + "\r\n"},
		{"a size with a leading zero", "document", "\n2\n", "\n02\n"},
		{"a size of 0", "document", "\n2\n", "\n0\n"},
		{"a size in Arabic-Indic digits", "document", "\n2\n", "\n٢\n"},
		{"a root with unused bits", "document", lines[2], nextDigit(lines[2])},
		{"a seventh line", "document", body, body + "note\n"},
		{"generation 1", "document", "test/a\n", "test/a/1\n"},
		{"an origin that the document lacks", "certificate", "test/a\n", "test/z\n"},
		{"the origin's signature last", "certificate", own + other, other + own},
		{"no signature of the origin", "certificate", own, ""},
		{"a bad signature of the origin", "certificate", own, flip(own, 20)},
		{"another key hash of the origin", "certificate", own, flip(own, 0)},
		{"a bad cosignature", "certificate", other, flip(other, 20)},
		{"another key hash of a cosignature", "certificate", other, flip(other, 0)},
		{"another time of a cosignature", "certificate", other, flip(other, 11)},
		{"a signature with unused bits", "certificate", own, nextDigit(own)},
		{"the signature of a witness", "certificate", other, other + strings.Replace(other, "test/b", "witness", 1)},
	} {
		b.Certificate = []byte(f.edit(text, c[2:]...))
		f.add(c[0], c[1], fed, b)
	}

	for _, c := range [][]string{
		{"a checkpoint of another federation", "document", "other/a"},
		{"a checkpoint of another generation", "certificate", "test/a/2"},
	} {
		named := must(checkpoint.ParseBody([]byte(body)))
		named.OriginLine = c[2]
		b.Certificate = f.sign(fed, fed.Document, named)
		f.add(c[0], c[1], fed, b)
	}

	cosigned := must(certificate.Cosign([]byte(body), "b", fed.Cosign["a"], testregion.CosignSeconds))
	b.Certificate = []byte(f.edit(text, other, string(cosigned)))
	f.add("a cosignature by the origin's own key", "certificate", fed, b)
}

// sign makes a certificate of region a without checking it.
func (f *forger) sign(fed *fsmtest.Federation, d *federation.Document, c *checkpoint.Checkpoint) []byte {
	note := must(checkpoint.Sign(c, fed.LogKeys["a"]))
	for _, r := range d.Regions[1:federation.Quorum(len(d.Regions))] {
		note = append(note, must(certificate.Cosign(c.Body(), r.Name, fed.Cosign[r.Name], testregion.CosignSeconds))...)
	}
	return note
}

func (f *forger) addEnvelopeCases() {
	fed, b, key := f.newSessionBundle()
	b.State = nil
	e := must(entry.Parse(b.Entry.Data)).Envelope
	const data = `"data":{`
	signature, nonce := fmt.Sprintf("%x", e.Signature.Value), fmt.Sprintf("%x", e.Nonce)
	for _, c := range [][]string{
		{"numbers as their signer wrote them", "", data, data + `"n":[1.00,10E-1,-0,1e-999,12345678901234567890123],`},
		{"names in the order of code points", "", data, data + `"😀":1,"\ufb33":2,"10":3,"9":4,"__proto__":"\u007f/",`},
		{"an envelope of 32 levels", "", data, data + `"n":` + strings.Repeat("[", 29) + strings.Repeat("]", 29) + ","},
		{"an unknown field of the envelope", "entry", `"nonce"`, `"note":1,"nonce"`},
		{"another version of the envelope", "entry", `"1.0.0"`, `"1.0.1"`},
		{"an id in upper case", "", e.EnvelopeID, "ABCDEF" + e.EnvelopeID[6:]},
		{"an id that is no UUID", "entry", e.EnvelopeID, "x" + e.EnvelopeID[1:]},
		{"a short nonce", "entry", nonce, nonce[2:]},
		{"a leap day of the year 0", "", e.Timestamp, "0000-02-29T00:00:00.5Z"},
		{"a day that does not exist", "entry", e.Timestamp, "2026-02-29T12:00:00Z"},
		{"second 60", "entry", e.Timestamp, "2026-03-02T12:00:60Z"},
		{"seven decimals of a second", "entry", e.Timestamp, "2026-03-02T12:00:00.0000001Z"},
		{"a score as an integer", "", `"snr_score":1.0`, `"snr_score":1`},
		{"a score above 1", "entry", `"snr_score":1.0`, `"snr_score":1.01`},
		{"true as a score", "entry", `"snr_score":1.0`, `"snr_score":true`},
		{"an unknown urgency", "entry", e.Metadata.Urgency, "NOW"},
		{"an unknown type of agent", "entry", `"PAT"`, `"pat"`},
		{"a colon in the agent's id", "entry", `"alice"`, `"a:lice"`},
		{"a control character in the agent's id", "entry", `"alice"`, `"\u009blice"`},
		{"an agent's id of 258 bytes", "entry", `"alice"`, `"` + strings.Repeat("✓", 86) + `"`},
		{"a long policy hash", "entry", e.Payload.PolicyHash, strings.Repeat("0", 129)},
		{"a short state hash", "entry", `"state_hash":"` + e.Payload.StateHash, `"state_hash":"00`},
		{"an array as the data", "entry", `{"region":"a","session":"s1"}`, "[]"},
		{"another algorithm", "entry", `"ed25519"`, `"ed448"`},
		{"fewer signed fields", "entry", `,"metadata"]`, "]"},
		{"a signature in upper case", "entry", signature, strings.ToUpper(signature)},
		{"null as the signature", "entry", find(`"signature":{.*?}`, string(b.Entry.Data)), `"signature":null`},
		{"no signature", "entry", find(`"signature":{.*?},`, string(b.Entry.Data)), ""},
	} {
		f.add(c[0], c[1], fed, f.rewrite(fed, b, key, c[2:]...))
	}

	// The key is the neutral element, R has the order 2, and s is 0. The equation holds only with the cofactor.
	f.add("a signature that only ZIP-215 accepts", "", fed, f.rewrite(fed, b, nil, fmt.Sprintf("%x", e.Sender.PublicKey), "01"+strings.Repeat("00", 31),
		signature, "ec"+strings.Repeat("ff", 30)+"7f"+strings.Repeat("00", 32)))
}

func (f *forger) addOutcomeCases() {
	fed, b, key := f.newSessionBundle()
	b.State = nil
	text := string(b.Entry.Data)
	envelope, outcome := find(`"envelope":{.*"version":"1.0.0"}`, text), find(`"outcome":{.*},`, text)
	kind := func(name, fields string) []string {
		return []string{
			envelope, `"envelope":null`, `"kind":"proof"`, `"kind":"` + name + `"`, outcome,
			`"outcome":{` + fields + "},",
		}
	}

	zeros := strings.Repeat("0", 64)
	step := `"digest":"` + zeros + `","endorsements":[{"region":"a","signature":"` + zeros + zeros + `"}],"report":"","round":1,"seen":0,"step":"sign-commit","version":2`
	const added = `{"does":"read","labels":[],"lost":false,"what":"files","where":"project","whole":false}`
	full := []string{
		find(`"budget":(null|{[^}]*})`, text),
		`"budget":{"calls":1,"limit":7,"tier":"nano"},"beyond":{"limit":1,"value":9007199254740993},"added":[` + added + `]`,
		`"fate":null`,
		`"fate":{"composite":1.5e-09,"passed":false,"scores":{"accountability":{"by":"region","reason":"a","score":1.0},"ethics":{"by":"sender","reason":"b","score":0.5},` +
			`"fidelity":{"by":"leader","reason":"c","score":1.0},"transparency":{"by":"region","reason":"d","score":null}},"threshold":0.95},"from":"computing"`,
		`"kind":"proof"`,
		`"input_analysis":{"amounts":[{"argument":"amount","millionths":-1}],"cleared":["a#1","b#1"],"dry_run":true,"effects":[` + added + `],` +
			`"gap":"directories","guard":"1","held":["c#1"],"policy":"0123456789abcdef","read_only":true},"kind":"proof"`,
		`"ntu":null`,
		`"ntu":{"belief":0.5,"entropy":1.0,"potential":0.5},"market":{"lapsed":[1],"license":null,"paid_micro":1,"revoked":[],"tax_micro":0}`,
		`"ruling":null`,
		`"ruling":{"approval":"","approver":"","decision":"ask","effect":{"does":"send","labels":["large","production"],"lost":false,"origin":"outside","what":"money","where":"remote","whole":false},` +
			`"rule":"payment"},"targets":{"measured_snr":0.5,"noise":1,"signal":1},"unlicensed":{"asked":1,"held":0,"owner":"o","reserved":0,"resource":"gpu"}`,
	}

	for _, c := range [][]string{
		append([]string{"an outcome with every field", ""}, full...),
		slices.Concat([]string{"a float without a point", ""}, full, []string{
			`"score":1.0`, `"score":1`,
		}),
		slices.Concat([]string{"a float with a short exponent", ""}, full, []string{"1.5e-09", "1.5e-9"}),
		slices.Concat([]string{"an unknown source", ""}, full, []string{`"by":"leader"`, `"by":"oracle"`}),
		slices.Concat([]string{"an unknown tier", ""}, full, []string{`"nano"`, `"giga"`}),
		slices.Concat([]string{"an unknown effect", ""}, full, []string{`"send"`, `"sing"`}),
		slices.Concat([]string{"an unknown origin", ""}, full, []string{`"outside"`, `"inside"`}),
		slices.Concat([]string{"an empty origin", ""}, full, []string{`"outside"`, `""`}),
		slices.Concat([]string{"a request that expires at 0", ""}, full, []string{`"rule":`, `"expires":0,"rule":`}),
		{"an empty list of trials", "", `"code":0`, `"code":0,"audit_rules":[]`},
		{"a refused proof", "", `"code":0`, `"code":13`},
		{"an empty list of added effects", "entry", `"code":0`, `"added":[],"code":0`},
		{"null for the analysis", "entry", `"kind":"proof"`, `"input_analysis":null,"kind":"proof"`},
		{"an allowed call with a reject code", "entry", `"code":0`, `"code":13,"verdict":"allowed"`},
		{"a denied call without a reject code", "entry", `"code":0`, `"code":0,"verdict":"denied"`},
		{"an unknown reject code", "entry", `"code":0`, `"code":105`},
		{"an integer with a point", "entry", `"code":0`, `"code":0.0`},
		{"null for a field that may be missing", "", `"fate":null`, `"fate":null,"market":null`},
		{"an outcome without a ruling", "entry", `"ruling":null,`, ""},
		{"an outcome without scores", "entry", `"fate":null,`, ""},
		{"an outcome without a reason", "entry", `"reason":"",`, ""},
		{"an envelope in an unknown field", "", `{"envelope"`, `{"batch":{` + envelope + `},"envelope"`},
		{"an envelope only in an unknown field", "entry", envelope, `"batch":{` + envelope + `},"envelope":null`},
		{"another version of the entry", "entry", `"v":1`, `"v":2`},
		{"an unknown kind of entry", "entry", `"kind":"proof"`, `"kind":"note"`},
		{"a proof without an envelope", "entry", envelope, `"envelope":null`},
		append([]string{"an entry of a state version", ""}, kind("version", `"program":"1.0","state_version":5`)...),
		append([]string{"an entry of a state version with an envelope", "entry"}, kind("version", `"program":"1.0","state_version":5`)[2:]...),
		append([]string{"an entry of an epoch", ""}, kind("epoch", `"declared_micro":0,"each_micro":0,"epochs":1,"gini_ppm":0,"holders":0,`+
			`"lapsed":0,"number":1,"paid_micro":0,"pot_micro":0,"revoked":0,"tax_micro":0,"treasury_micro":0`)...),
		append([]string{"an entry of a vote", ""}, kind("document", step)...),
		append([]string{"a vote with a report", ""}, kind("document", f.edit(step, `"report":""`, `"report":"`+zeros+`"`))...),
		append([]string{"a report without its digest", ""}, kind("document", f.edit(step, "sign-commit", "report"))...),
	} {
		f.add(c[0], c[1], fed, f.rewrite(fed, b, key, c[2:]...))
	}
}

func (f *forger) addDigestCases() {
	fed, b, key := f.newSessionBundle()
	text := attachment.Attachment{Salt: [32]byte{2}, Text: "😀😀"}
	b.State, b.Attachments = nil, []attachment.Attachment{text, text}
	digest := string(must(must(text.Digest()).MarshalJSON()))
	for _, c := range [][]string{
		{"a text twice, with two digests in an array", ""},
		{"an entropy as an integer", "", `"entropy":0.0`, `"entropy":0`},
		{"a negative entropy", "attachments", `"entropy":0.0`, `"entropy":-0.001`},
		{"a length in units of UTF-16", "attachments", `"length":2`, `"length":4`},
		{"a length with a point", "attachments", `"length":2`, `"length":2.0`},
		{"a digest with a fourth field", "attachments", `"length":2`, `"length":2,"note":1`},
	} {
		f.add(c[0], c[1], fed, f.rewrite(fed, b, key, `"data":{`, `"data":{"own":[`+digest+","+f.edit(digest, c[2:]...)+"],"))
	}
}

func (f *forger) addStateRecordCases() {
	fed, b, key := f.newSessionBundle()
	sound := *b.State
	for _, c := range []struct {
		name   string
		record []byte
	}{
		{"a record with a further byte", append(bytes.Clone(sound.Record), 0)},
		{"a record that is cut off", sound.Record[:len(sound.Record)-1]},
		{"a record of another form", []byte{0x81, 0}},
		{"a record with a number as the session's id", bytes.Replace(sound.Record, []byte("\x62s1"), []byte{1}, 1)},
		{"a record of 2,000 levels", append(bytes.Repeat([]byte{0x81}, 2000), 0)},
	} {
		b.State.Record = c.record
		f.add(c.name, "state", fed, f.rewrite(fed, b, key, fmt.Sprintf("%x", sha256.Sum256(sound.Record)), fmt.Sprintf("%x",
			sha256.Sum256(c.record))))
	}

	// Entry 4,105 is the last one. Its path has the trees of 1, 8 and 4,096 entries. Its bit is in the third chunk.
	large, sibling := f.rewrite(fed, b, key, `"index":1`, `"index":4105`), b.Entry.Path[0]
	c := must(checkpoint.ParseUnverified(large.Certificate))
	sound.Chunk, sound.Path = [entry.ChunkBytes]byte{1: 2}, []merkle.Hash{sibling}
	sound.Root = tlog.NodeHash(sibling, merkle.LeafHash(sound.Chunk[:]))
	c.Size, c.Root, c.State = 4106, tlog.NodeHash(sibling, tlog.NodeHash(sibling, c.Root)), entry.StateHash(sound.Root, sound.Rest)
	large.Certificate, large.State = testregion.Certify(f.t, fed, c), &sound
	large.Entry.Index, large.Entry.Path = 4105, []merkle.Hash{sibling, sibling, sibling}
	f.add("a state in a ledger of 4,106 entries", "", fed, large)
}

// addVotedDocument adds a case in which four regions choose the next document. Region d has a market before.
func (f *forger) addVotedDocument(
	name, fails string, change func(d *federation.Document, r *federation.Region), edits ...string,
) {
	first := fsmtest.New(4, 1, fsmtest.OpenRegistration)
	was := first.Next(func(d *federation.Document) {
		d.Regions[3].Market = fsmtest.New(1, 1, fsmtest.Market).Document.Regions[0].Market
	})
	next := was.Document.Next()
	if change != nil {
		change(next, &next.Regions[3])
	}

	a := entry.Adoption{
		Document: canonical(f.edit(string(next.Canonical()), edits...)),
		Decision: &federation.Decision{Round: 1},
	}
	vote := federation.Vote{Version: next.Version, Round: 1, Commit: true, Digest: federation.DigestOf(a.Document)}
	for _, region := range []string{"a", "b", "c"} {
		a.Decision.Endorsements = append(a.Decision.Endorsements, federation.Endorsement{
			Region:    region,
			Signature: fsmtest.Sign(first.Cosign[region], was.Document.VoteText(vote)),
		})
	}

	b := f.newStepBundle(first, firstDocument(was), a)
	c := must(checkpoint.ParseUnverified(b.Certificate))
	c.OriginLine = next.OriginLine("a")
	c.Document = next.Version
	c.DocumentDigest = vote.Digest
	b.Certificate = f.sign(first, next, c)
	f.add(name, fails, was, b)
}

func keyOf(label string) federation.Key { return fsmtest.Key(label).Public() }

func (f *forger) addSuccessorCases() {
	type (
		document = federation.Document
		region   = federation.Region
	)
	join := func(d *document, generation int64) *region {
		d.Regions = append(d.Regions, fsmtest.New(5, 1).Document.Regions[4])
		d.Regions[4].Generation = generation
		return &d.Regions[4]
	}

	replace := func(r *region, kept int64) {
		r.Generation, r.LogKey, r.CosignKey, r.Keeps.Entries = 3, keyOf("log"), keyOf("cosign"), kept
	}
	rotate := func(d *document, r *region) { d.SetKeys(r, keyOf("log"), keyOf("cosign")) }
	const fails = "document"
	f.addVotedDocument("a region joins", "", func(d *document, _ *region) { join(d, 3) })
	f.addVotedDocument("a region leaves", "", func(d *document, _ *region) { d.RemoveRegion("d") })
	f.addVotedDocument("a region leaves without a trace", fails, func(d *document, _ *region) { d.Regions = d.Regions[:3] })
	f.addVotedDocument("a removal that did not happen", fails, func(d *document, _ *region) { d.LastRemoval = d.Version })
	f.addVotedDocument("a region gets new keys", "", rotate)
	f.addVotedDocument("a region begins a new ledger without its market", "", func(_ *document, r *region) {
		replace(r, 0)
		r.Market = nil
	})
	f.addVotedDocument("a region continues its ledger in a new generation", "", func(_ *document, r *region) { replace(r, 1) })
	f.addVotedDocument("the federation gets another name", fails, func(d *document, _ *region) { d.Name = "other" })
	f.addVotedDocument("a version is skipped", fails, func(d *document, _ *region) { d.Version++ })
	f.addVotedDocument("a document follows another one", fails, func(d *document, _ *region) { d.Previous[0]++ })
	f.addVotedDocument("a region joins with an earlier generation", fails, func(d *document, _ *region) { join(d, 2) })
	f.addVotedDocument("a region joins and keeps entries", fails, func(d *document, _ *region) { join(d, 3).Keeps.Entries = 1 })
	f.addVotedDocument("a region joins while another gets new keys", fails, func(d *document, r *region) {
		rotate(d, r)
		join(d, 3)
	})
	f.addVotedDocument("a new generation with the old cosign key", fails, func(_ *document, r *region) {
		r.Generation, r.LogKey = 3, keyOf("log")
	})
	f.addVotedDocument("a region continues its ledger without its market", "", func(_ *document, r *region) {
		replace(r, 1)
		r.Market = nil
	})
	f.addVotedDocument("a generation changes without a new ledger", fails, func(_ *document, r *region) { r.Generation = 2 })
	f.addVotedDocument("only the log key changes", fails, func(d *document, r *region) {
		d.SetKeys(r, keyOf("log"), r.CosignKey)
	})
	f.addVotedDocument("new keys without the former one", fails, func(d *document, r *region) {
		rotate(d, r)
		r.FormerLogKeys = nil
	})
	f.addVotedDocument("a bootstrap voter changes", "", func(_ *document, r *region) { r.Voters[0].NodeKey = keyOf("voter") })
	f.addVotedDocument("a market is removed", "", func(_ *document, r *region) { r.Market = nil })
	f.addVotedDocument("a supply is lowered", "", func(_ *document, r *region) { r.Market.Supply-- })
	f.addVotedDocument("a key in two roles", fails, func(d *document, r *region) { r.RecoveryKey = d.Regions[0].LogKey })
	f.addVotedDocument("a key of zeros", fails, func(_ *document, r *region) { r.Operators[0] = federation.Key{} })
	f.addVotedDocument("no operator", fails, func(_ *document, r *region) { r.Operators = nil })
	f.addVotedDocument("more operators needed than there are", fails, func(_ *document, r *region) { r.OperatorsNeeded = 2 })
	f.addVotedDocument("operators in another order", fails, func(_ *document, r *region) {
		r.Operators = []federation.Key{{2}, {1}}
	})
	f.addVotedDocument("regions in another order", fails, func(d *document, r *region) {
		d.Regions[2], d.Regions[3] = *r, d.Regions[2]
	})
	f.addVotedDocument("a voter's name twice", "", func(d *document, r *region) {
		replace(r, 0)
		r.Voters[0].Name = d.Regions[0].Voters[0].Name
	})
	f.addVotedDocument("two bootstrap voters", "", func(_ *document, r *region) {
		replace(r, 0)
		r.Voters = append(r.Voters, federation.Voter{Name: "d-2", NodeKey: keyOf("voter")})
	})
	f.addVotedDocument("a former key from before the generation", fails, func(d *document, r *region) {
		rotate(d, r)
		r.Generation = 3
	})
}

func (f *forger) addDocumentFormCases() {
	f.addVotedDocument("an unknown field of a document", "", nil, `"format":1`, `"format":1,"note":1`)
	f.addVotedDocument("a document of format 2", "document", nil, `"format":1`, `"format":2`)
	f.addVotedDocument("operators_needed is 1", "document", nil, `"name":"d"`, `"name":"d","operators_needed":1`)
	f.addVotedDocument("an empty list of former keys", "document", nil, `"name":"d"`, `"name":"d","former_log_keys":[]`)
	f.addVotedDocument("an unknown resource", "", nil, `"gpu"`, `"tpu"`)
	f.addVotedDocument("a negative price", "", nil, `"price_micro":`, `"price_micro":-`)
	for _, c := range [][3]string{
		{"an address of IPv6", "", "/ip6/2001:db8::1/udp/4420/quic-v1"},
		{"an address in another spelling", "", "/ip6/2001:db8:0::1/udp/4420/quic-v1"},
		{"an address with port 65536", "", "/dns4/example.org/tcp/65536"},
	} {
		f.addVotedDocument(c[0], c[1], func(_ *federation.Document, r *federation.Region) {
			r.Voters[0].Addresses = []string{c[2]}
		})
	}

	first := fsmtest.New(4, 1, fsmtest.OpenRegistration)
	second := first.Next(fsmtest.Stricter)
	chosen := adoptionByVotes(first, second, 1, true, "a", "b", "c")
	b := f.newStepBundle(second, firstDocument(first), chosen)
	f.add("endorsements without a round", "form", first, b, `,"round":1`, "")
	f.add("endorsements of another round", "document", first, b, `"round":1`, `"round":2`)
	f.add("an endorsement of an unknown region", "document", first, b, `{"region":"c"`, `{"region":"z"`)
	f.add("endorsements in another order", "document", first, f.newStepBundle(second, firstDocument(first), adoptionByVotes(first, second, 1, true, "b", "a", "c")))
	f.add("only the trusted document", "", second, f.newStepBundle(second, firstDocument(second)))
	f.add("a first document with endorsements", "document", second, f.newStepBundle(second, chosen))
	f.add("documents that begin after the trusted one", "", first, f.newStepBundle(second, firstDocument(second)))
	rekeyed := first.Next(func(d *federation.Document) {
		region, _ := d.Region("d")
		d.SetKeys(region, fsmtest.Key("new log key").Public(), region.CosignKey)
	})
	f.add("documents that begin after a change of keys", "document", first, f.newStepBundle(rekeyed, firstDocument(rekeyed)))
	f.add("documents that end after the certificate's", "document", first, f.newStepBundle(first, firstDocument(first), chosen))
	f.add("documents that end before the certificate's", "document", second, f.newStepBundle(second, firstDocument(first)))
}

func (f *forger) addAdoptionFormCases() {
	const adopt = action.FederationAdopt
	first := fsmtest.New(1, 1, fsmtest.OpenRegistration)
	second := first.Next(fsmtest.Stricter)
	with := func(a entry.Adoption) *certificate.Bundle { return f.newStepBundle(second, firstDocument(first), a) }
	sound := with(adoptionByKey(second, "a-operator", adopt, second.Adopts()))
	f.add("adopted by the only operator", "", first, sound)
	f.add("an adoption that is no envelope", "form", first, sound, `"1.0.0"`, `"1"`)
	f.add("an adoption with a round", "form", first, sound, `"proof":{`, `"round":1,"proof":{`)
	f.add("a lone region endorses a document", "document", first, with(adoptionByVotes(first, second, 1, true, "a")))
	data := second.Adopts()
	named := second.Keyholder(fsmtest.Key("a-operator"), testregion.GenesisMillis).Sign(adopt, data, strings.Repeat("1", 64))
	f.add("an adoption with a state hash", "document", first, with(entry.Adoption{
		Document: second.Document.Canonical(),
		Proof:    named,
	}))
	data["note"] = 1
	f.add("an adoption with an unknown field", "document", first, with(adoptionByKey(second, "a-operator", adopt, data)))

	// A verifier checks only the form of the choice about a removed operator's grants.
	heir := keyOf("heir").String()
	for _, c := range []struct {
		name, fails string
		choice      map[string]any
	}{
		{"a removal that revokes", "", map[string]any{"grants": "revoke"}},
		{"a removal that keeps", "", map[string]any{"grants": "keep", "successor": heir, "as_of": 1}},
		{"a removal without a successor", "document", map[string]any{"grants": "keep", "as_of": 1}},
		{"a removal as of no entry", "document", map[string]any{"grants": "keep", "successor": heir, "as_of": 0}},
		{"a removal that revokes for a successor", "document", map[string]any{"grants": "revoke", "successor": heir}},
	} {
		c.choice["operator"] = keyOf("a-operator").String()
		data := second.Adopts()
		data["removes"] = []any{c.choice}
		f.add(c.name, c.fails, first, with(adoptionByKey(second, "a-operator", adopt, data)))
	}

	first = fsmtest.New(1, 1, fsmtest.OpenRegistration, fsmtest.TwoOperators)
	second = first.Next(fsmtest.Stricter)
	for _, c := range [][3]string{
		{"a stranger as the second operator", "mallory", adopt},
		{"a second operator who signed another action", "a-bob", action.FederationApprove},
	} {
		data := second.Adopts()
		if err := first.Document.Cosign("a", c[2], data, &federation.Cosigners{AtMillis: testregion.GenesisMillis}, fsmtest.Key(c[1])); err != nil {
			f.t.Fatal(err)
		}
		f.add(c[0], "document", first, with(adoptionByKey(second, "a-operator", adopt, data)))
	}
}

// addSpellingCases changes sound bundles in ways that keep their meaning, and signs nothing again.
func (f *forger) addSpellingCases() {
	first := fsmtest.New(1, 1, fsmtest.OpenRegistration, func(d *federation.Document) {
		d.Regions[0].RecoveryKey = federation.Key{}
	})
	second := first.Next(fsmtest.Stricter)
	b := f.newStepBundle(second, firstDocument(first), adoptionByKey(second, "a-operator", action.FederationAdopt, second.Adopts()))
	zeros := `"` + strings.Repeat("0", 64) + `"`
	f.add("documents without optional fields", "", first, b)
	f.add("a previous document of zeros", "document", first, b, `"regions":[`, `"previous":`+zeros+`,"regions":[`)
	for which, d := range b.Documents {
		text := string(d.Header().Document)
		for _, c := range [][2]string{{"former_log_keys", "[]"}, {"logins", "[]"}, {"market", "null"}, {"recovery_key", zeros}} {
			f.add(fmt.Sprintf("an empty %s is added to version %d", c[0], which+1), "document", first, b,
				text, f.edit(text, `"log_key":`, fmt.Sprintf(`%q:%s,"log_key":`, c[0], c[1])))
		}
	}

	first = fsmtest.New(1, 1, fsmtest.OpenRegistration, func(d *federation.Document) {
		region := &d.Regions[0]
		region.Logins = []federation.Login{{Operator: region.Operators[0], Key: fsmtest.Key("login").Public()}}
	})
	second = first.Next(fsmtest.Stricter)
	b = f.newStepBundle(second, firstDocument(first), adoptionByKey(second, "a-operator", action.FederationAdopt, second.Adopts()))
	f.add("documents with a login", "", first, b)

	first = fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Market, func(d *federation.Document) {
		clear(d.Regions[0].Market.UnitPrice[:])
	})
	second = first.Next(fsmtest.Stricter)
	b = f.newStepBundle(second, firstDocument(first), adoptionByVotes(first, second, 0, true, "a", "b", "c"))
	f.add("a price of 0 and round 0", "", first, b)
	f.add("a price of -0", "document", first, b, `"price_micro":0`, `"price_micro":-0`)
	f.add("round -0", "form", first, b, `"round":0`, `"round":-0`)

	r := testregion.New(f.t, first, "a")
	r.Accept(first.Agent("alice", r.Now).Sign("session.open", map[string]any{"region": "a", "session": "s1"}, ""))
	f.add("index -0", "form", first, r.Bundle(r.Seal(), 0, ""), `"inclusion":{"index":0`, `"inclusion":{"index":-0`)
}
