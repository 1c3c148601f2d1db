package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/testregion"
	"github.com/bizra/bizra/test/kit/vectors"
)

var rewriteBundleVectors = flag.Bool("rewrite-vectors", false, "regenerate test/testdata/vectors/bundles.json")

const aboutBundleVectors = "Sound and forged bundles: see 'Bundle' in docs/spec/protocol.md. documents: federation documents by name, as texts. " +
	"In each case, bundle is the text to verify, and document names the one document that the verifier trusts. " +
	"fails is the first step that fails, or empty if the bundle is valid. attested: it is valid, and other regions have cosigned it, at each level from the trusted one down. " +
	"ledger, of a valid bundle with anchors: the name of the entry's ledger. above: the levels above the trusted one. " +
	"proves, of some valid bundles: all that a verifier may report about the call; see 'A call in a bundle'."

type bundleVectors struct {
	About     string            `json:"about"`
	Documents map[string]string `json:"documents"`
	Cases     []bundleVector    `json:"cases"`
}

type bundleVector struct {
	Name     string      `json:"name"`
	Document string      `json:"document"`
	Valid    bool        `json:"valid"`
	Attested bool        `json:"attested"`
	Fails    string      `json:"fails"`
	Ledger   string      `json:"ledger,omitempty"`
	Above    int         `json:"above,omitempty"`
	Proves   *provenCall `json:"proves,omitempty"`
	Bundle   string      `json:"bundle"`
}

// verdict is the part of the output of `bizra verify --json` that the vectors specify.
type verdict struct {
	Valid, Attested bool
	Checkpoint      *struct{ Origin string }
	Above           int `json:"levels_not_checked"`
	Steps           []certificate.Step
	Approval        certificate.Approval
	Call            certificate.Call
}

func (v *verdict) proven() provenCall {
	return provenCall{
		Approval: v.Approval.Kind, Approver: v.Approval.Approver, Bound: v.Approval.Bound, Request: v.Approval.Request,
		Verdict: v.Call.Verdict, Arguments: v.Call.Arguments, Policy: v.Call.PolicyHash, Result: v.Call.Result,
	}
}

func exitCodeOf(isValid bool, verdict outcome.Verdict) int {
	switch {
	case !isValid:
		return root.ExitDenied
	case verdict != "" && verdict != outcome.Allowed:
		return root.ExitNotAllowed
	default:
		return root.ExitOK
	}
}

// TestVerify_MatchesBundleVectors gives the bundles in test/testdata/vectors to `bizra verify`. To add one, change a
// [forger] and run
//
//	go test ./cmd/bizra -run TestVerify_MatchesBundleVectors -rewrite-vectors
func TestVerify_MatchesBundleVectors(t *testing.T) {
	f := &forger{t: t, bundleVectors: bundleVectors{About: aboutBundleVectors, Documents: map[string]string{}}}
	f.addCertificateCases()
	f.addEntryCases()
	f.addStateAndAttachmentCases()
	f.addVotedDocumentCases()
	f.addAdoptedDocumentCases()
	f.addChangedRegionCases()
	f.addFormCases()
	f.addSignedNoteCases()
	f.addEnvelopeCases()
	f.addOutcomeCases()
	f.addConstitutionCases()
	f.addLimitCases()
	f.addApprovedCallCases()
	f.addLyingAgentCases()
	f.addResultCases()
	f.addAnchoredCallCases()
	f.addDigestCases()
	f.addStateRecordCases()
	f.addSuccessorCases()
	f.addDocumentFormCases()
	f.addAdoptionFormCases()
	f.addSpellingCases()
	f.addTreeCases()
	f.addTreeShapeCases()
	f.addForgedAnchorCases()
	if *rewriteBundleVectors {
		if err := os.WriteFile("../../test/testdata/vectors/bundles.json", append(must(json.MarshalIndent(f.bundleVectors, "", " ")), '\n'), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	var file bundleVectors
	vectors.Load(t, "bundles.json", &file)
	if len(file.Cases) != len(f.Cases) {
		t.Fatalf("the file has %d cases instead of %d: run this test with -rewrite-vectors",
			len(file.Cases), len(f.Cases))
	}

	path := filepath.Join(t.TempDir(), "federation.json")
	for _, c := range file.Cases {
		if err := os.WriteFile(path, []byte(file.Documents[c.Document]), 0o600); err != nil {
			t.Fatal(err)
		}

		var out, errOut bytes.Buffer
		code := run(t.Context(), []string{"verify", "-", "--json", "--federation", path, "--ledger", c.Ledger}, strings.NewReader(c.Bundle), &out, &errOut)
		if code == root.ExitEarlierKeys && c.Fails == "document" {
			continue // without the earlier document, nothing is checked
		}

		var got verdict
		if err := json.Unmarshal(out.Bytes(), &got); err != nil {
			t.Fatalf("%s: the output of bizra verify is no JSON report: %v: %s", c.Name, err, &errOut)
		}

		if c.Proves != nil && got.proven() != *c.Proves {
			t.Errorf("%s: the report has %+v, want %+v", c.Name, got.proven(), *c.Proves)
		}
		if !c.Valid && got.proven() != (provenCall{}) {
			t.Errorf("%s: the report of an invalid bundle has %+v", c.Name, got.proven())
		}

		fails := ""
		if i := slices.IndexFunc(got.Steps, func(s certificate.Step) bool { return s.Status == certificate.Failed }); i >= 0 {
			fails = got.Steps[i].Name
		}
		if code != exitCodeOf(c.Valid, got.proven().Verdict) || got.Valid != c.Valid || got.Attested != c.Attested || fails != c.Fails {
			t.Errorf("%s: exit code %d, attested %v, fails at %q; want attested %v, fails at %q\n%s",
				c.Name, code, got.Attested, fails, c.Attested, c.Fails, &errOut)
		} else if c.Ledger != "" && (got.Checkpoint.Origin != c.Ledger || got.Above != c.Above) {
			t.Errorf("%s: ledger %q below %d levels, want %q below %d",
				c.Name, got.Checkpoint.Origin, got.Above, c.Ledger, c.Above)
		}
	}
}

// forger makes the vectors. It has all keys. The verdicts are written out, not computed.
type forger struct {
	bundleVectors
	t *testing.T
}

// add adds a case. edits are pairs of a text in the bundle and its replacement.
func (f *forger) add(name, fails string, trusted *fsmtest.Federation, b *certificate.Bundle, edits ...string) {
	f.t.Helper()
	text := f.edit(string(must(b.Marshal())), edits...)
	d := trusted.Document
	document := fmt.Sprintf("version-%d-%.4x", d.Version, d.Digest())
	f.Documents[document] = string(d.Canonical())
	f.Cases = append(f.Cases, bundleVector{
		Name: name, Document: document, Valid: fails == "", Fails: fails, Bundle: text,
		Attested: fails == "" && bytes.Count(b.Certificate, []byte("\n— ")) > 1,
	})
}

func (f *forger) edit(text string, edits ...string) string {
	f.t.Helper()
	for i := 0; i < len(edits); i += 2 {
		if !strings.Contains(text, edits[i]) {
			f.t.Errorf("there is no %q in %s", edits[i], text)
		}
		text = strings.Replace(text, edits[i], edits[i+1], 1)
	}
	return text
}

// newStepBundle returns the bundle of an agent's step under the federation's document.
func (f *forger) newStepBundle(fed *fsmtest.Federation, documents ...entry.Adoption) *certificate.Bundle {
	r := testregion.New(f.t, fed, "a")
	opened := r.Accept(fed.Agent("alice", r.Now).Sign("session.open", map[string]any{"region": "a", "session": "s1"}, ""))
	b := r.Bundle(r.Seal(), opened.Index, "")
	b.Documents = documents
	return b
}

func (f *forger) addConstitutionCases() {
	fed := fsmtest.New(4, 1, fsmtest.OpenRegistration)
	b := f.newStepBundle(fed)
	b.Constitution = fed.Document.CanonicalConstitution()
	f.add("a constitution", "", fed, b)
	f.add("a changed constitution", "entry", fed, b, `"constitution":{`, `"constitution":{"a":1,`)
	f.add("a hash as the constitution", "form", fed, b, string(b.Constitution), `"`+fed.Document.PolicyHash()+`"`)

	b.Constitution = fed.Next(fsmtest.Stricter).Document.CanonicalConstitution()
	f.add("the constitution of another version", "entry", fed, b)

	b.Constitution = nil
	f.add("a header as the trusted document", "", fed, b)
	f.Documents["header"] = string(firstDocument(fed).Header().Document)
	f.Cases[len(f.Cases)-1].Document = "header"

	b.Documents = []entry.Adoption{firstDocument(fed)}
	f.add("a header", "", fed, b)
	f.add("a whole document as a header", "document", fed, b,
		`"constitution":"`+fed.Document.PolicyHash()+`"`, `"constitution":`+string(fed.Document.CanonicalConstitution()))
}

// addLimitCases adds a call above a limit, which waits. Its rule names no effect.
func (f *forger) addLimitCases() {
	fed := fsmtest.New(4, 1, func(d *federation.Document) {
		d.Constitution = fsmtest.Constitution(`version: 1
rules:
- {name: large, ask: {tool: refund}, by: "team:finance", above: {sum: amount, limit: 100, per: day}}
- {name: never, deny: {tool: refund}, audit: true}`)
	})
	r := testregion.New(f.t, fed, "a")
	terms := []any{"input", map[string]any{"amount": 900}, "effects", paymentEffects(), "amounts", map[string]any{"amount": 900_000_000}}
	_, asked := r.CallWithApprovalRequest(r.Enroll("bot", "shop"), "refund", `{"tool":"refund"}`, terms...)
	f.add("a call above a limit", "", fed, r.Bundle(r.Seal(), asked.Index, ""))
}

func (f *forger) addCertificateCases() {
	four, one := fsmtest.New(4, 1, fsmtest.OpenRegistration), fsmtest.New(1, 1, fsmtest.OpenRegistration)
	b := f.newStepBundle(four)
	f.add("a proof, four regions", "", four, b)
	f.add("a proof, one region", "", one, f.newStepBundle(one))
	f.add("other spacing", "", four, b, `,"format":2`, " ,\n\t\"format\" : 2")
	f.add("another format", "form", four, b, `"format":2`, `"format":3`)
	f.add("an unknown field", "form", four, b, `"format":2`, `"format":2,"note":""`)
	f.add("a field twice", "form", four, b, `"format":2`, `"format":2,"format":2`)
	f.add("the document of another federation", "document", fsmtest.NewSeeded("other", 4, 1, fsmtest.OpenRegistration), b)
	f.add("a changed size", "certificate", four, b, `test/a\n2\n`, `test/a\n3\n`)
	f.add("a cosignature under another name", "certificate", four, b, "test/c ", "test/d ")
	f.add("a changed outcome", "inclusion", four, b, `"code":0`, `"code":6`)
	f.add("another position", "inclusion", four, b, `"inclusion":{"index":1`, `"inclusion":{"index":0`)
	lines := bytes.SplitAfter(b.Certificate, []byte("\n"))
	head := bytes.Join(lines[:len(lines)-3], nil)
	second := lines[len(lines)-3]
	third := lines[len(lines)-2]
	extra := testregion.Cosign(f.t, four, must(checkpoint.ParseUnverified(b.Certificate)))["d"]
	for _, c := range []struct {
		name string
		note []byte
	}{
		{"too few cosignatures", slices.Concat(head, second)},
		{"a cosignature twice", slices.Concat(head, second, second)},
		{"cosignatures in another order", slices.Concat(head, third, second)},
		{"more cosignatures than a quorum", slices.Concat(head, second, third, extra)},
	} {
		b.Certificate = c.note
		f.add(c.name, "certificate", four, b)
	}
}

// addEntryCases adds entries that a quorum has certified, although no region would write them.
func (f *forger) addEntryCases() {
	fed := fsmtest.New(4, 1, fsmtest.OpenRegistration)
	for _, c := range [][4]string{
		{"an entry before its checkpoint", "", `"time":1772452800000`, `"time":1772452799999`},
		{"an entry after its checkpoint", "entry", `"time":1772452800000`, `"time":1772452800001`},
		{"an entry of another region", "entry", `"region":"a","time"`, `"region":"b","time"`},
		{"an entry with another index", "entry", `"index":1`, `"index":2`},
		{"an entry that is ahead", "", `{"envelope"`, `{"ahead":1,"envelope"`},
		{"an entry that is ahead by 0", "", `{"envelope"`, `{"ahead":0,"envelope"`},
		{"an outcome with an unknown field", "", `"code":0`, `"code":0,"color":0`},
		{
			"a head that is not the digest of the proof", "entry", `"region":"a","session":"s1"`,
			`"region":"a","session":"s2"`,
		},
		{
			"a proof that the agent did not sign", "signature", `"region":"a","session":"s1"`,
			`"region":"a","session":"s2"`,
		},
	} {
		b := f.newStepBundle(fed)
		b.Entry.Data = bytes.Replace(b.Entry.Data, []byte(c[2]), []byte(c[3]), 1)
		if c[1] == "signature" { // the forger also corrects the head
			e := must(entry.Parse(b.Entry.Data))
			e.Outcome.Head = fmt.Sprintf("%x", e.Envelope.Digest())
			b.Entry.Data = e.AppendCanonical(nil)
		}

		checkpoint := must(checkpoint.ParseUnverified(b.Certificate))
		checkpoint.Root = tlog.NodeHash(b.Entry.Path[0], merkle.LeafHash(b.Entry.Data))
		b.Certificate = testregion.Certify(f.t, fed, checkpoint)
		f.add(c[0], c[1], fed, b)
	}
}

func (f *forger) addStateAndAttachmentCases() {
	fed := fsmtest.New(4, 1, fsmtest.OpenRegistration)
	r, alice := testregion.New(f.t, fed, "a"), fed.Agent("alice", testregion.GenesisMillis)
	text := attachment.Attachment{Salt: [32]byte{1}, Text: "Ada asked for it ✓"}
	open := func(session string, change func(*attachment.Digest)) fsm.Receipt {
		d := must(text.Digest())
		change(&d)
		return r.Accept(alice.Sign("session.open", map[string]any{"region": "a", "session": session, "reason": d.Fields()}, ""))
	}
	opened := open("s1", func(*attachment.Digest) {})
	longer := open("s2", func(d *attachment.Digest) { d.Length++ })
	rounded := open("s3", func(d *attachment.Digest) { d.Entropy -= 0.01 })
	duller := open("s4", func(d *attachment.Digest) { d.Entropy -= 0.02 })
	first := r.Seal()
	stale := r.Bundle(first, 0, "s1")
	r.Accept(alice.Sign("session.transition", fsmtest.Transition("s1", "active"), opened.Head))
	unsigned := r.Seal()
	withAttachments := func(index int64, attachments ...attachment.Attachment) *certificate.Bundle {
		b := r.Bundle(unsigned, index, "")
		b.Attachments = attachments
		return b
	}
	f.add("the first entry, which has no proof", "", fed, withAttachments(0))
	f.add("a text", "", fed, withAttachments(opened.Index, text))
	f.add("a digest without its text", "", fed, withAttachments(opened.Index))
	f.add("an entropy that was rounded the other way", "", fed, withAttachments(rounded.Index, text))
	f.add("a changed text", "attachments", fed, withAttachments(opened.Index, text), "Ada asked", "Eve asked")
	f.add("a text twice", "attachments", fed, withAttachments(opened.Index, text, text))
	f.add("a text of another length than signed", "attachments", fed, withAttachments(longer.Index, text))
	f.add("a text of another entropy than signed", "attachments", fed, withAttachments(duller.Index, text))
	f.add("a text beside an entry without a proof", "attachments", fed, withAttachments(0, text))

	f.add("a state", "", fed, r.Bundle(unsigned, 0, "s1"))
	stale.Attachments = []attachment.Attachment{text}
	f.add("a state and a text", "", fed, stale)
	b := r.Bundle(unsigned, 0, "s1")
	b.State.Record = stale.State.Record
	f.add("the record of an earlier step", "state", fed, b)
	b.Entry = withAttachments(opened.Index).Entry
	f.add("an earlier step as the state", "state", fed, b)
	b.State = stale.State
	f.add("the state at an earlier checkpoint", "state", fed, b)
}

func firstDocument(fed *fsmtest.Federation) entry.Adoption {
	return entry.Adoption{Document: fed.Document.Canonical()}
}

func adoptionByVotes(was, next *fsmtest.Federation, round int64, commit bool, regions ...string) entry.Adoption {
	v := federation.Vote{Version: next.Document.Version, Round: round, Commit: commit, Digest: next.Document.Digest()}
	a := entry.Adoption{Document: next.Document.Canonical(), Decision: &federation.Decision{Round: round}}
	for _, name := range regions {
		a.Decision.Endorsements = append(a.Decision.Endorsements,
			federation.Endorsement{
				Region:    name,
				Signature: fsmtest.Sign(fsmtest.Key(name+"-cosign"), was.Document.VoteText(v)),
			})
	}
	return a
}

func (f *forger) addVotedDocumentCases() {
	first := fsmtest.New(4, 1, fsmtest.OpenRegistration)
	second := first.Next(fsmtest.Stricter)
	with := func(a entry.Adoption) *certificate.Bundle { return f.newStepBundle(second, firstDocument(first), a) }
	sound := with(adoptionByVotes(first, second, 1, true, "a", "b", "d"))
	f.add("a chosen document, with the one before", "", first, sound)
	f.add("a chosen document, with itself", "", second, sound)
	f.add("more endorsements than a quorum", "", first, with(adoptionByVotes(first, second, 2, true, "a", "b", "c", "d")))
	f.add("endorsements of round 0", "", first, with(adoptionByVotes(first, second, 0, true, "a", "b", "c")))
	f.add("too few endorsements", "document", first, with(adoptionByVotes(first, second, 1, true, "a", "b")))
	f.add("too few endorsements of the trusted document", "document", second, with(adoptionByVotes(first, second, 1, true, "a", "b")))
	f.add("an endorsement twice", "document", first, with(adoptionByVotes(first, second, 1, true, "a", "b", "b")))
	f.add("endorsements that only prepare", "document", first, with(adoptionByVotes(first, second, 1, false, "a", "b", "c")))
	f.add("a later document without endorsements", "document", first, with(firstDocument(second)))
	f.add("a later document without the ones before", "document", first, f.newStepBundle(second))
	f.add("another second version than the trusted one", "document", first.Next(fsmtest.Unlimited), sound)
	f.addOlderBundleCases(first, second, sound)
	f.add("an operator instead of a quorum", "document", first, with(adoptionByKey(second, "a-operator", action.FederationAdopt, second.Adopts())))
	two := first.Next(func(d *federation.Document) { d.Regions = d.Regions[:2] })
	f.add("two regions leave at once", "document", first, f.newStepBundle(two, firstDocument(first), adoptionByVotes(first, two, 1, true, "a", "b", "c")))
}

// addOlderBundleCases adds bundles that are older than the trusted document. saved is one under the second version.
func (f *forger) addOlderBundleCases(first, second *fsmtest.Federation, saved *certificate.Bundle) {
	third := second.Next(fsmtest.Unlimited)
	f.add("saved before the rules changed", "", second, f.newStepBundle(first))
	f.add("saved two versions ago", "", third, f.newStepBundle(first))
	f.add("saved with its documents", "", third, saved)

	other := *saved
	other.Documents = []entry.Adoption{firstDocument(first.Next(fsmtest.Unlimited))}
	f.add("saved with other documents than its own", "document", third, &other)

	imitator := fsmtest.NewChild("twin", 4, fsmtest.OpenRegistration, func(d *federation.Document) { d.Name = "test" })
	f.add("an invented earlier document", "certificate", second, f.newStepBundle(imitator.Federation))

	// Regions a, b and c have signed, and keep their keys in each case.
	left := second.Next(func(d *federation.Document) { d.RemoveRegion("d") })
	rotated := second.Next(func(d *federation.Document) { d.SetKeys(&d.Regions[3], keyOf("log"), keyOf("cosign")) })
	joined := second.Next(func(d *federation.Document) {
		d.Regions = append(d.Regions, fsmtest.New(5, 1).Document.Regions[4])
		d.Regions[4].Generation = d.Version
	})
	f.add("saved before a region left", "document", left.Next(fsmtest.Unlimited), saved)
	f.add("saved before a region got new keys", "document", rotated.Next(fsmtest.Unlimited), saved)
	f.add("saved before a region joined", "document", joined.Next(fsmtest.Unlimited), saved)
	f.add("saved after a region left", "", left.Next(fsmtest.Unlimited), f.newStepBundle(left))
	f.add("saved after a region got new keys", "", rotated.Next(fsmtest.Unlimited), f.newStepBundle(rotated))

	// The thief of a replaced key can name any version.
	replaced := second.Next(func(d *federation.Document) { d.SetKeys(&d.Regions[1], keyOf("log"), keyOf("cosign")) })
	forged := f.newStepBundle(first)
	point := must(checkpoint.ParseUnverified(forged.Certificate))
	point.Document = replaced.Document.Version
	point.DocumentDigest = replaced.Document.Digest()
	forged.Certificate = f.sign(first, first.Document, point)
	f.add("a replaced key names a version after its own", "certificate", replaced.Next(fsmtest.Unlimited), forged)
}

func adoptionByKey(next *fsmtest.Federation, key, action string, data map[string]any) entry.Adoption {
	return entry.Adoption{
		Document: next.Document.Canonical(),
		Proof:    next.Keyholder(fsmtest.Key(key), testregion.GenesisMillis).Sign(action, data, ""),
	}
}

func (f *forger) addAdoptedDocumentCases() {
	const adopt = action.FederationAdopt
	first := fsmtest.New(1, 1, fsmtest.OpenRegistration, fsmtest.TwoOperators)
	second := first.Next(fsmtest.Stricter)
	for _, c := range []struct {
		name, fails, key, cosigner, actionName string
		data                                   map[string]any
	}{
		{"adopted by two operators", "", "a-operator", "a-bob", adopt, nil},
		{"adopted with the recovery key", "", "a-recovery", "", adopt, nil},
		{"adopted by too few operators", "document", "a-operator", "", adopt, nil},
		{"adopted by one operator twice", "document", "a-operator", "a-operator", adopt, nil},
		{"adopted by a stranger", "document", "mallory", "a-bob", adopt, nil},
		{"an approval as an adoption", "document", "a-operator", "a-bob", action.FederationApprove, nil},
		{"an erasure as an adoption", "document", "a-operator", "a-bob", action.AttachmentErase, nil},
		{"an adoption for another region", "document", "a-recovery", "", adopt, map[string]any{"region": "b"}},
		{"an adoption of another version", "document", "a-recovery", "", adopt, map[string]any{"version": 3}},
		{
			"an adoption of another digest", "document", "a-recovery", "", adopt,
			map[string]any{"digest": strings.Repeat("0", 64)},
		},
	} {
		data := second.Adopts()
		maps.Copy(data, c.data)
		if c.cosigner != "" {
			if err := first.Document.Cosign("a", c.actionName, data, &federation.Cosigners{AtMillis: testregion.GenesisMillis}, fsmtest.Key(c.cosigner)); err != nil {
				f.t.Fatal(err)
			}
		}
		f.add(c.name, c.fails, first, f.newStepBundle(second, firstDocument(first), adoptionByKey(second, c.key, c.actionName, data)))
	}

	f.add("an adoption with a bad signature", "document", first, f.newStepBundle(second, firstDocument(first), adoptionByKey(second, "a-recovery", adopt, second.Adopts())),
		`"snr_score":1.0`, `"snr_score":0.96`)
}

func (f *forger) addChangedRegionCases() {
	const adopt = action.FederationAdopt
	first := fsmtest.New(1, 1, fsmtest.OpenRegistration, func(d *federation.Document) {
		d.Regions[0].RecoveryKey = fsmtest.Key("a-recovery").Public()
	})
	after := func(next *fsmtest.Federation, actionName string, data map[string]any) *certificate.Bundle {
		return f.newStepBundle(next, firstDocument(first), adoptionByKey(next, "a-operator", actionName, data))
	}
	robbed := first.Next(func(d *federation.Document) { d.Regions[0].RecoveryKey = fsmtest.Key("mallory").Public() })
	f.add("an operator replaces the recovery key", "document", first, after(robbed, adopt, robbed.Adopts()))

	recovered := first.Next(func(d *federation.Document) {
		r := &d.Regions[0]
		r.Generation, r.LogKey, r.CosignKey = d.Version, fsmtest.Key("new-log").Public(), fsmtest.Key("new-cosign").Public()
	})
	recovered.LogKeys = map[string]*pci.PrivateKey{"a": fsmtest.Key("new-log")}
	data := recovered.Adopts()
	f.add("a new generation without a recovery", "document", first, after(recovered, adopt, data))
	f.add("a recovery that names no ledger", "document", first, after(recovered, action.RegionRecover, data))
	maps.Copy(data, map[string]any{
		"survivor": first.Document.Regions[0].Voters[0].NodeKey.String(),
		"entries":  1,
		"root":     strings.Repeat("0", 64),
	})
	f.add("a recovery", "", first, after(recovered, action.RegionRecover, data))
	f.add("a key that was replaced", "document", recovered, f.newStepBundle(first))

	joined := first.Next(func(d *federation.Document) {
		d.Regions = append(d.Regions, fsmtest.New(2, 1).Document.Regions[1])
		d.Regions[1].Generation = d.Version
	})
	left := joined.Without("b")
	removed := func(a entry.Adoption) *certificate.Bundle {
		return f.newStepBundle(left, firstDocument(first), adoptionByKey(joined, "a-operator", adopt, joined.Adopts()), a)
	}
	b := removed(adoptionByKey(left, "a-recovery", adopt, left.Restarts()))
	f.add("a restart, with the document before the removed region came", "document", first, b)
	f.add("a restart, with the document before it", "document", joined, b)
	f.add("a restart, with its document", "", left, b)
	f.add("a restart without its field", "document", left, removed(adoptionByKey(left, "a-recovery", adopt, left.Adopts())))
	f.add("a restart by an operator", "document", left, removed(adoptionByKey(left, "a-operator", adopt, left.Restarts())))
	f.add("a restart that the regions vote for", "document", joined, removed(adoptionByVotes(joined, left, 1, true, "a", "b")))

	agreed := joined.Next(func(d *federation.Document) { d.RemoveRegion("b") })
	f.add("a newcomer agrees to leave", "", joined,
		f.newStepBundle(agreed, firstDocument(joined), adoptionByVotes(joined, agreed, 1, true, "a", "b")))

	four := fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.TwoOperators)
	restarted := func(next *fsmtest.Federation) *certificate.Bundle {
		return f.newStepBundle(next, firstDocument(four), adoptionByKey(next, "a-recovery", adopt, next.Restarts()))
	}
	halved := four.Without("c", "d")
	f.add("a restart without two regions, with the document before it", "document", four, restarted(halved))
	f.add("a restart without two regions, with its document", "", halved, restarted(halved))

	amended := four.Next(func(d *federation.Document) {
		*d = *four.Document.Without("c", "d")
		fsmtest.Stricter(d)
	})
	f.add("a restart that changes the constitution", "document", amended, restarted(amended))

	unrecorded := four.Next(func(d *federation.Document) { d.Regions = d.Regions[:2] })
	f.add("a restart that its document does not record", "document", unrecorded, restarted(unrecorded))

	voted := func(next *fsmtest.Federation) *certificate.Bundle {
		return f.newStepBundle(next, firstDocument(halved), adoptionByVotes(halved, next, 1, true, "a", "b"))
	}
	f.add("a version that keeps the record of a restart", "", halved, voted(halved.Next(fsmtest.Stricter)))
	f.add("a version that drops the record of a restart", "document", halved,
		voted(halved.Next(func(d *federation.Document) { d.LastRestart = 0 })))
}
