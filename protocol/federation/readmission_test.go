package federation_test

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

const signedMillis = 1_800_000_000_000

// newReadmissionOfB returns the request of region b, with the signatures of the keys with these labels.
func newReadmissionOfB(t testing.TB, doc *federation.Document, signers ...string) *federation.Readmission {
	request := &federation.Readmission{
		Region:    "b",
		Keeps:     federation.LedgerPrefix{Entries: 7, Root: [32]byte{7}},
		LogKey:    fsmtest.Key("new log").Public(),
		CosignKey: fsmtest.Key("new cosign").Public(),
		Voter:     federation.Voter{Name: "b-4", NodeKey: fsmtest.Key("b-4").Public(), Addresses: []string{}},
	}

	var keys []pci.Signer
	for _, label := range signers {
		keys = append(keys, fsmtest.Key(label))
	}
	if err := doc.SignReadmission(request, signedMillis, keys...); err != nil {
		t.Fatal(err)
	}
	return request
}

func TestReadmit_VerifiesRequest(t *testing.T) {
	doc := fsmtest.New(4, 3, fsmtest.TwoOperators).Document

	bobTwice := strings.Repeat("b-bob ", 2)
	for signers, valid := range map[string]bool{
		"b-operator b-bob":       true,
		"b-recovery":             true,
		"":                       false,
		"b-operator":             false,
		bobTwice:                 false,
		"b-bob a-operator":       false,
		"a-recovery":             false,
		"b-log b-cosign b-1 b-4": false,
	} {
		_, err := doc.Readmit(newReadmissionOfB(t, doc, strings.Fields(signers)...), signedMillis)
		if valid && err != nil || !valid && !errors.Is(err, federation.ErrTooFewOperators) {
			t.Errorf("a request of %q got %v, want it to be valid: %v", signers, err, valid)
		}
	}

	for name, change := range map[string]func(*federation.Readmission){
		"log key":    func(r *federation.Readmission) { r.LogKey[0]++ },
		"cosign key": func(r *federation.Readmission) { r.CosignKey[0]++ },
		"voter":      func(r *federation.Readmission) { r.Voter.NodeKey[0]++ },
		"address":    func(r *federation.Readmission) { r.Voter.Addresses = []string{"/ip4/10.0.0.1/tcp/1"} },
		"keeps":      func(r *federation.Readmission) { r.Keeps.Entries-- },
		"time":       func(r *federation.Readmission) { r.Signed.AtMillis++ },
		"region":     func(r *federation.Readmission) { r.Region = "x" },
	} {
		request := newReadmissionOfB(t, doc, "b-recovery")
		change(request)
		if _, err := doc.Readmit(request, signedMillis); err == nil {
			t.Errorf("a request is valid although its %s was changed after the signature", name)
		}
	}

	request := newReadmissionOfB(t, doc, "b-recovery")
	for now, want := range map[int64]error{
		signedMillis + federation.CosignedMillisMax:     nil,
		signedMillis + federation.CosignedMillisMax + 1: federation.ErrReadmissionExpired,
		signedMillis - 3_600_000:                        federation.ErrReadmissionExpired,
	} {
		if _, err := doc.Readmit(request, now); !errors.Is(err, want) {
			t.Errorf("%d ms after the signature: got %v, want %v", now-signedMillis, err, want)
		}
	}

	request.Keeps = federation.LedgerPrefix{}
	if err := doc.SignReadmission(request, signedMillis, fsmtest.Key("b-recovery")); err != nil {
		t.Fatal(err)
	}
	if _, err := doc.Readmit(request, signedMillis); err == nil {
		t.Error("a request for a new ledger is valid")
	}
}

func TestReadmit_AcceptsRequestForOneGeneration(t *testing.T) {
	fed := fsmtest.New(4, 3, fsmtest.TwoOperators)
	request := newReadmissionOfB(t, fed.Document, "b-operator", "b-bob")

	stricter := fed.Next(fsmtest.Stricter).Document
	next, err := stricter.Readmit(request, signedMillis)
	if err != nil {
		t.Fatalf("after another change of the document: %v", err)
	}
	if b := next.Readmitted(); b.Name != "b" || b.Generation != 3 || b.Keeps != request.Keeps || len(b.Voters) != 1 {
		t.Errorf("the next document has %+v, want generation 3 of b with one voter", b)
	}

	withoutBob := fed.Next(func(d *federation.Document) {
		isBob := func(k federation.Key) bool { return k == fsmtest.Key("b-bob").Public() }
		d.Regions[1].Operators = slices.DeleteFunc(d.Regions[1].Operators, isBob)
	}).Document
	if _, err := withoutBob.Readmit(request, signedMillis); !errors.Is(err, federation.ErrTooFewOperators) {
		t.Errorf("after the removal of a signer: got %v, want too few operators", err)
	}

	recoveredElsewhere := fed.Document.Next()
	recoveredElsewhere.BeginGeneration("b", fsmtest.Key("other log").Public(), fsmtest.Key("other cosign").Public())
	if _, err := recoveredElsewhere.Readmit(request, signedMillis); err == nil {
		t.Error("the request is still valid in the region's next generation")
	}
}

func FuzzReadmission(f *testing.F) {
	doc := fsmtest.New(4, 1).Document
	f.Add(newReadmissionOfB(f, doc, "b-operator").Canonical())
	f.Fuzz(func(t *testing.T, data []byte) {
		request, err := federation.ParseReadmission(data)
		if err != nil {
			return
		}

		again, err := federation.ParseReadmission(request.Canonical())
		if err != nil || !reflect.DeepEqual(again, request) {
			t.Fatalf("%s is read as %+v, and then as %+v, %v", data, request, again, err)
		}
		if next, err := doc.Readmit(request, signedMillis); err == nil && next.Readmitted() == nil {
			t.Fatalf("%s gives a document that readmits no region", data)
		}
	})
}

func TestParseReadmission_AcceptsLargestRequest(t *testing.T) {
	request := newReadmissionOfB(t, fsmtest.New(4, 1).Document, slices.Repeat([]string{"b-operator"}, federation.OperatorsMax)...)
	request.Voter.Addresses = slices.Repeat([]string{strings.Repeat("a", federation.AddressBytesMax)}, federation.AddressesMax)

	padded := request.Canonical()
	padded = append(padded, strings.Repeat(" ", federation.ReadmissionBytesMax-len(padded))...)
	if _, err := federation.ParseReadmission(padded); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	if _, err := federation.ParseReadmission(append(padded, ' ')); err == nil {
		t.Error("one byte above the limit is accepted")
	}
}
