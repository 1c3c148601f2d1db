package certificate_test

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/testregion"
)

// A reader passes only the beginning of an oversized file.
func TestParseBundle_StatesOnlyLimitOfOversizedInput(t *testing.T) {
	_, err := certificate.ParseBundle(make([]byte, certificate.BundleBytesMax+1))
	if !errors.Is(err, certificate.ErrBundle) || !strings.HasSuffix(err.Error(), ": it exceeds the limit of 524288 bytes") {
		t.Errorf("got %v, want an ErrBundle that states only the limit", err)
	}
}

func TestParseBundle_RejectsMalformedInput(t *testing.T) {
	fx := newBundleFixture(t)
	good := string(fx.marshalWith(t, nil))
	replace := func(old, with string) string {
		if !strings.Contains(good, old) {
			t.Fatalf("no %q in the bundle", old)
		}
		return strings.Replace(good, old, with, 1)
	}

	hash := fmt.Sprintf("%x", fx.bundle.Entry.Path[0][:])
	record := base64.StdEncoding.EncodeToString(fx.bundle.State.Record)
	if !strings.Contains(good, record) {
		t.Fatal("the bundle has no record")
	}

	for name, text := range map[string]string{
		"format 1":               replace(`"format":2`, `"format":1`),
		"format 3":               replace(`"format":2`, `"format":3`),
		"a document":             replace(`"documents":[]`, `"documents":[{}]`),
		"a field more":           replace(`"format":2`, `"format":2,"more":1`),
		"a field twice":          replace(`"format":2`, `"format":2,"format":2`),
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

	long := *fx.bundle
	long.Entry = certificate.Included{Data: []byte(`{"a":"` + strings.Repeat("x", merkle.EntryBytesMax) + `"}`)}
	if _, err := long.Marshal(); !errors.Is(err, certificate.ErrBundle) {
		t.Errorf("an entry beyond the ledger's limit: error %v", err)
	}

	state := *fx.bundle.State
	state.Record = make([]byte, certificate.RecordBytesMax+1)
	long.Entry, long.State = fx.bundle.Entry, &state
	if _, err := long.Marshal(); !errors.Is(err, certificate.ErrBundle) {
		t.Errorf("a record beyond the limit: error %v", err)
	}
	if _, err := (&certificate.Bundle{}).Marshal(); !errors.Is(err, certificate.ErrBundle) {
		t.Errorf("an empty bundle: error %v", err)
	}
}

// TestBundle_FitsLargestEntryAndCertificate checks that the longest envelope, a session record and a certificate of 149 regions fit into one
// bundle.
func TestBundle_FitsLargestEntryAndCertificate(t *testing.T) {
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
	fx := newBundleFixture(f)
	good := fx.marshalWith(f, nil)
	f.Add(good)
	f.Add(fx.marshalWith(f, func(b *certificate.Bundle) { b.State = nil }))
	f.Fuzz(func(t *testing.T, text []byte) {
		if b, err := certificate.ParseBundle(text); err == nil {
			again, err := b.Marshal()
			value, err2 := pci.Parse(text, pci.Limits{BytesMax: certificate.BundleBytesMax, DepthMax: 64})
			if err := errors.Join(err, err2); err != nil || string(value.AppendCanonical(nil))+"\n" != string(again) {
				t.Fatalf("%q says the same as %q in another form: %v", text, again, err)
			}
		}

		v := certificate.VerifyBundle(text, fx.Document())
		if len(v.Steps) == 0 {
			t.Fatal("nothing was checked")
		}
		if !v.Valid() {
			return
		}

		b, err := certificate.ParseBundle(text)
		if err != nil || !bytes.Equal(b.Certificate, fx.bundle.Certificate) {
			t.Fatalf("%q is valid and was never certified: %v", text, err)
		}
	})
}
