package certificate_test

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/testregion"
)

// kept is a region with two sessions. It has a bundle with an entry and the state of one session.
type kept struct {
	*testregion.Region
	seal   *entry.Seal
	index  int64  // of the entry in the bundle
	head   string // of the session after that entry
	bundle *certificate.Bundle
}

func newKept(t testing.TB) *kept {
	t.Helper()
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	_, last := r.Session("alice", "s1")
	r.Session("bob", "s2")
	seal := r.Seal()
	return &kept{r, seal, last.Index, last.Head, r.Bundle(seal, last.Index, "s1")}
}

func (k *kept) text(t testing.TB, change func(*certificate.Bundle)) []byte {
	t.Helper()
	b, state := *k.bundle, *k.bundle.State
	b.State = &state
	b.Entry.Path = append([]merkle.Hash{}, b.Entry.Path...)
	if change != nil {
		change(&b)
	}
	return must[[]byte](t)(b.Marshal())
}

func names(v *certificate.BundleReport) string {
	var b strings.Builder
	for _, s := range v.Steps {
		fmt.Fprintf(&b, "%s %s, ", s.Name, s.Status)
	}
	return strings.TrimSuffix(b.String(), ", ")
}

func TestBundle(t *testing.T) {
	k := newKept(t)
	v := certificate.VerifyBundle(k.text(t, nil), k.Document())
	if !v.Valid() || names(v) != "form holds, document holds, certificate holds, inclusion holds, entry holds, signature holds, state holds" {
		t.Fatalf("VerifyBundle has the steps %s and error %v, want all seven to hold", names(v), v.Err())
	}
	if v.Checkpoint.Size != k.seal.Size || len(v.Cosigners) != 2 || v.Entry.Index != k.index || v.Session.Tips[0].Hash.String() != k.head {
		t.Errorf("verdict %+v", v)
	}

	for i, want := range []string{
		"strictly parsed", "matches: version 1", "signed by a, cosigned by b, c: 7 entries", "is entry 3 of 7",
		"session.transition by alice: accepted, session s1 is active",
		"is signed by key", "session s1, opened by alice, had the tips " + k.head + " (active)",
	} {
		if !strings.Contains(v.Steps[i].Result, want) {
			t.Errorf("step %s says %q, want %q", v.Steps[i].Name, v.Steps[i].Result, want)
		}
	}
}

// TestBundleForms checks that white space and the order of fields do not matter, and that optional parts may be
// missing.
func TestBundleForms(t *testing.T) {
	k := newKept(t)
	var indented bytes.Buffer
	if err := json.Indent(&indented, k.text(t, nil), "", "  "); err != nil {
		t.Fatal(err)
	}

	genesis := must[certificate.Included](t)(k.View().Include(0, k.seal.Size))
	for name, tt := range map[string]struct {
		text []byte
		want string // result of the last step
	}{
		"indented":       {indented.Bytes(), "session s1"},
		"an entry alone": {k.text(t, func(b *certificate.Bundle) { b.State = nil }), "is signed by key"},
		"the genesis entry": {k.text(t, func(b *certificate.Bundle) {
			b.Entry = genesis
			b.State = nil
		}), "has no proof and no signature"},
	} {
		v := certificate.VerifyBundle(tt.text, k.Document())
		if !v.Valid() || !strings.Contains(v.Steps[len(v.Steps)-1].Result, tt.want) {
			t.Errorf("%s: VerifyBundle has the steps %+v, want a valid bundle ending with %q", name, v.Steps, tt.want)
		}
	}
}

func TestBundleOfRefusalAndEnd(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	a, active := r.Session("alice", "s1")
	r.Submit(a.Sign("session.transition", fsmtest.Transition("s1", "committed"), active.Head))
	r.Accept(a.Sign("session.transition", fsmtest.Transition("s1", "terminated"), active.Head))
	seal := r.Seal()
	v := certificate.VerifyBundle(must[[]byte](t)(r.Bundle(seal, active.Index+1, "").Marshal()), r.Document())
	if !v.Valid() || !strings.Contains(v.Steps[4].Result, "denied, REJECT_INVARIANT_FAILED (step-not-allowed)") {
		t.Errorf("the bundle of a refused step has %+v, want it valid and naming step-not-allowed", v.Steps)
	}

	v = certificate.VerifyBundle(must[[]byte](t)(r.Bundle(seal, 0, "s1").Marshal()), r.Document())
	if !v.Valid() || !strings.Contains(v.Steps[6].Result, "session s1 had ended") {
		t.Errorf("the bundle of an ended session has %+v, want it valid and saying that s1 had ended", v.Steps)
	}
}

// TestBundleRefused has a forgery for each step that only this step detects.
func TestBundleRefused(t *testing.T) {
	k := newKept(t)
	other := testregion.New(t, k.Fed, "b")
	other.Session("alice", "s1")
	otherSeal := other.Seal()

	// The origin certifies forged entries and states.
	forged := func(data []byte, change func(*entry.Seal)) *certificate.Bundle {
		s := *k.seal
		s.Size, s.Root = 1, merkle.LeafHash(data)
		if change != nil {
			change(&s)
		}
		return &certificate.Bundle{Certificate: k.Certify(&s), Entry: certificate.Included{Data: data, Index: 0}}
	}

	edited := func(change func(*entry.Entry)) []byte {
		e := must[*entry.Entry](t)(entry.Parse(k.bundle.Entry.Data))
		e.Index = 0
		change(e)
		return e.AppendCanonical(nil)
	}

	unsigned := bytes.Replace(k.bundle.Entry.Data, []byte(`"index":3`), []byte(`"index":0`), 1)
	at := bytes.Index(unsigned, []byte(`"value":"`)) + len(`"value":"`)
	copy(unsigned[at:], "00000000")
	for name, tt := range map[string]struct {
		text []byte
		want string // step that fails
	}{
		"not JSON": {[]byte("{"), "form"},
		"nothing":  {nil, "form"},
		"another bundle's member": {
			bytes.Replace(k.text(t, nil), []byte(`"format"`), []byte(`"formal"`), 1), "form",
		},
		"another certificate's body": {
			k.text(t, func(b *certificate.Bundle) { b.Certificate = []byte("hello\n\nx\n") }), "document",
		},
		"another federation": {k.text(t, func(b *certificate.Bundle) {
			b.Certificate = bytes.Replace(b.Certificate, []byte("test/a\n"), []byte("best/a\n"), 1)
		}), "document"},
		"a checkpoint, no quorum": {
			k.text(t, func(b *certificate.Bundle) { b.Certificate = sign(t, k.Fed, k.seal.Checkpoint()) }),
			"certificate",
		},
		"a text of another proof": {
			k.text(t, func(b *certificate.Bundle) { b.Attachments = []attachment.Attachment{{Text: "x"}} }), "attachments",
		},
		"a body nobody signed": {k.text(t, func(b *certificate.Bundle) {
			b.Certificate = bytes.Replace(b.Certificate, []byte("\n7\n"), []byte("\n6\n"), 1)
		}), "certificate"},
		"another entry's place": {k.text(t, func(b *certificate.Bundle) { b.Entry.Index++ }), "inclusion"},
		"a place outside": {
			k.text(t, func(b *certificate.Bundle) { b.Entry.Index = 1 << 62 }), "inclusion",
		},
		"before the first": {k.text(t, func(b *certificate.Bundle) { b.Entry.Index = -1 }), "inclusion"},
		"a path with another hash": {
			k.text(t, func(b *certificate.Bundle) { b.Entry.Path[0][0]++ }), "inclusion",
		},
		"a path with an additional hash": {
			k.text(t, func(b *certificate.Bundle) { b.Entry.Path = append(b.Entry.Path, merkle.Hash{}) }), "inclusion",
		},
		"another region's certified": {
			k.text(t, func(b *certificate.Bundle) { b.Certificate = other.Certify(otherSeal) }), "inclusion",
		},
		"an outcome changed": {
			bytes.Replace(k.text(t, nil), []byte(`"code":0`), []byte(`"code":6`), 1), "inclusion",
		},
		"certified, but no entry":  {must[[]byte](t)(forged([]byte(`{"a":1}`), nil).Marshal()), "entry"},
		"certified, another index": {must[[]byte](t)(forged(k.bundle.Entry.Data, nil).Marshal()), "entry"},
		"certified, another region": {
			must[[]byte](t)(forged(edited(func(e *entry.Entry) { e.Region = "b" }), nil).Marshal()), "entry",
		},
		"certified before it was": {
			must[[]byte](t)(forged(edited(func(*entry.Entry) {}), func(s *entry.Seal) { s.TimeMillis-- }).Marshal()),
			"entry",
		},
		"certified, nobody signed it": {must[[]byte](t)(forged(unsigned, nil).Marshal()), "signature"},
		"a record changed": {
			k.text(t, func(b *certificate.Bundle) { b.State.Record = append(bytes.Clone(b.State.Record), 0) }), "state",
		},
		"another session's record": {k.text(t, func(b *certificate.Bundle) {
			b.State = must[*entry.SessionProof](t)(k.Machine.ProveSealed("s2"))
		}), "state"},
		"another state's proof": {k.text(t, func(b *certificate.Bundle) {
			b.State = must[*entry.SessionProof](t)(other.Machine.ProveSealed("s1"))
		}), "state"},
		"the session's entry before": {k.text(t, func(b *certificate.Bundle) {
			b.Entry = must[certificate.Included](t)(k.View().Include(k.index-1, k.seal.Size))
		}), "state"},
	} {
		v := certificate.VerifyBundle(tt.text, k.Document())
		if v.Valid() || !errors.Is(v.Err(), certificate.ErrInvalid) {
			t.Errorf("%s: it holds: %+v", name, v.Steps)
			continue
		}

		failed := false
		for _, s := range v.Steps {
			switch {
			case s.Name == tt.want:
				failed = s.Status == certificate.Failed
			case failed && s.Status != certificate.NotChecked, !failed && s.Status != certificate.Passed:
				t.Errorf("%s: step %s %s", name, s.Name, s.Status)
			}
		}

		if !failed {
			t.Errorf("%s: %s, want %s to fail: %v", name, names(v), tt.want, v.Err())
		}
	}

	if v := certificate.VerifyBundle(k.text(t, nil), raised(k.Document())); !v.Valid() {
		t.Errorf("under the next document, which has the same keys: %s, want a valid bundle", names(v))
	}
	if v := certificate.VerifyBundle(must[[]byte](t)(forged(edited(func(*entry.Entry) {}), nil).Marshal()), k.Document()); !v.Valid() {
		t.Errorf("the forgeries prove nothing, since what is not forged does not hold: %v", v.Err())
	}
}

// TestEveryBitOfAStateCounts changes each bit of the proof of a session's state.
func TestEveryBitOfAStateCounts(t *testing.T) {
	k := newKept(t)
	tried := 0
	flip := func(name string, part func(*entry.SessionProof) []byte) {
		for bit := range 8 * len(part(k.bundle.State)) {
			text := k.text(t, func(b *certificate.Bundle) {
				b.State.Record = bytes.Clone(b.State.Record)
				part(b.State)[bit/8] ^= 1 << (bit % 8)
			})
			if v := certificate.VerifyBundle(text, k.Document()); v.Valid() || v.Steps[6].Status != certificate.Failed {
				t.Fatalf("with bit %d of %s changed: %s", bit, name, names(v))
			}
			tried++
		}
	}

	flip("the record", func(p *entry.SessionProof) []byte { return p.Record })
	flip("the chunk", func(p *entry.SessionProof) []byte { return p.Chunk[:] })
	flip("the root", func(p *entry.SessionProof) []byte { return p.Root[:] })
	flip("the rest", func(p *entry.SessionProof) []byte { return p.Rest[:] })
	if tried < 8*(100+entry.ChunkBytes+64) {
		t.Errorf("%d bits were tried", tried)
	}
}

func TestParseBundleRefuses(t *testing.T) {
	k := newKept(t)
	good := string(k.text(t, nil))
	replace := func(old, with string) string {
		if !strings.Contains(good, old) {
			t.Fatalf("no %q in the bundle", old)
		}
		return strings.Replace(good, old, with, 1)
	}

	hash := fmt.Sprintf("%x", k.bundle.Entry.Path[0][:])
	record := base64.StdEncoding.EncodeToString(k.bundle.State.Record)
	if !strings.Contains(good, record) {
		t.Fatal("the bundle has no record")
	}

	for name, text := range map[string]string{
		"format 1":               replace(`"format":2`, `"format":1`),
		"format 3":               replace(`"format":2`, `"format":3`),
		"a document":             replace(`"documents":[]`, `"documents":[{}]`),
		"a member more":          replace(`"format":2`, `"format":2,"more":1`),
		"a member twice":         replace(`"format":2`, `"format":2,"format":2`),
		"no certificate":         replace(`"certificate"`, `"certificates"`),
		"an entry that is text":  replace(`"entry":{`, `"entry":"","e":{`),
		"an entry alone":         replace(`"inclusion":`, `"exclusion":`),
		"an inclusion alone":     replace(`"entry":`, `"gentry":`),
		"a hash in capitals":     replace(hash, strings.ToUpper(hash)),
		"a hash too short":       replace(hash, hash[2:]),
		"no hash":                replace(hash, strings.Repeat("x", 64)),
		"an index with a point":  replace(`"index":3,"path"`, `"index":3.0,"path"`),
		"a record that is empty": replace(`"record":"`+record, `"record":"`),
		"a record of a number":   replace(`"record":"`+record+`"`, `"record":1`),
		"a record with a break":  strings.Replace(good, record, record[:4]+`\n`+record[4:], 1),
		"a record broken off":    strings.Replace(good, record, record+`\r\n`, 1),
		"a chunk too long":       replace(`"chunk":"`, `"chunk":"AAAA`),
		"a root in capitals":     replace(`"root":"`, `"root":"A`),
		"no entry":               `{"certificate":"","documents":[],"format":2}`,
		"an array":               `[]`,
		"more after it":          good + "x",
		"too long":               good + strings.Repeat(" ", certificate.BundleBytesMax),
		"too many hashes":        replace(hash, strings.Repeat(hash+`","`, certificate.PathHashesMax)+hash),
	} {
		if _, err := certificate.ParseBundle([]byte(text)); !errors.Is(err, certificate.ErrBundle) {
			t.Errorf("%s: error %v", name, err)
		}
	}

	long := *k.bundle
	long.Entry = certificate.Included{Data: []byte(`{"a":"` + strings.Repeat("x", merkle.EntryBytesMax) + `"}`)}
	if _, err := long.Marshal(); !errors.Is(err, certificate.ErrBundle) {
		t.Errorf("an entry beyond the ledger's limit: error %v", err)
	}

	state := *k.bundle.State
	state.Record = make([]byte, certificate.RecordBytesMax+1)
	long.Entry, long.State = k.bundle.Entry, &state
	if _, err := long.Marshal(); !errors.Is(err, certificate.ErrBundle) {
		t.Errorf("a record beyond the limit: error %v", err)
	}
	if _, err := (&certificate.Bundle{}).Marshal(); !errors.Is(err, certificate.ErrBundle) {
		t.Errorf("an empty bundle: error %v", err)
	}
}

// TestLargestBundle checks that the longest envelope, a session record and a certificate of 149 regions fit into one
// bundle.
func TestLargestBundle(t *testing.T) {
	r := testregion.New(t, fsmtest.New(149, 1), "r007")
	a, active := r.Session("alice", "s1")
	for n := pci.EnvelopeBytesMax; ; n -= 8 {
		env := func() (e *pci.Envelope) {
			defer func() { _ = recover() }() // the signer panics if the envelope is too long
			return a.Sign("session.transition", fsmtest.Transition("s1", "computing", "input", strings.Repeat("x", n)), active.Head)
		}()
		if env != nil {
			active = r.Accept(env)
			break
		}
	}

	text := must[[]byte](t)(r.Bundle(r.Seal(), active.Index, "s1").Marshal())
	if v := certificate.VerifyBundle(text, r.Document()); !v.Valid() {
		t.Errorf("%d bytes: %v", len(text), v.Err())
	}
}

func FuzzBundle(f *testing.F) {
	k := newKept(f)
	good := k.text(f, nil)
	f.Add(good)
	f.Add(k.text(f, func(b *certificate.Bundle) { b.State = nil }))
	f.Fuzz(func(t *testing.T, text []byte) {
		if b, err := certificate.ParseBundle(text); err == nil {
			again, err := b.Marshal()
			value, err2 := pci.Parse(text, pci.Limits{BytesMax: certificate.BundleBytesMax, DepthMax: 64})
			if err := errors.Join(err, err2); err != nil || string(value.AppendCanonical(nil))+"\n" != string(again) {
				t.Fatalf("%q says the same as %q in another form: %v", text, again, err)
			}
		}

		v := certificate.VerifyBundle(text, k.Document())
		if len(v.Steps) == 0 {
			t.Fatal("nothing was checked")
		}
		if !v.Valid() {
			return
		}

		b, err := certificate.ParseBundle(text)
		if err != nil || !bytes.Equal(b.Certificate, k.bundle.Certificate) {
			t.Fatalf("%q is valid and was never certified: %v", text, err)
		}
	})
}
