package attachment_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

func TestDigest_RoundTrips(t *testing.T) {
	text := newAttachment(7, "buy milk")
	want := fmt.Sprintf(`{"entropy":0.92,"length":8,"sha256":"%x"}`,
		sha256.Sum256([]byte("\x07"+strings.Repeat("\x00", 31)+"buy milk")))
	got := digestJSON(t, text)
	if want = strings.Replace(want, "0.92", got[len(`{"entropy":`):strings.Index(got, ",")], 1); got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	d, ok := attachment.ParseDigest(mustParse(t, got))
	if again, _ := text.Digest(); !ok || d != again {
		t.Errorf("read %+v, %t, want %+v", d, ok, again)
	}

	for _, text := range []string{"", strings.Repeat("x", attachment.TextBytesMax+1)} {
		if _, err := (&attachment.Attachment{Text: text}).Digest(); pci.CodeOf(err) != pci.RejectSchema {
			t.Errorf("a text of %d bytes: %v", len(text), err)
		}
	}
}

func TestDigest_RejectsMalformedObjects(t *testing.T) {
	sum := strings.Repeat("ab", 32)
	for _, text := range []string{
		`"x"`, `{}`, `{"sha256":"` + sum + `"}`,
		`{"sha256":"` + sum + `","length":0,"entropy":0}`,
		`{"sha256":"` + sum + `","length":65537,"entropy":0}`,
		`{"sha256":"` + sum + `","length":1.5,"entropy":0}`,
		`{"sha256":"` + sum + `","length":1,"entropy":1.01}`,
		`{"sha256":"` + sum + `","length":1,"entropy":"0"}`,
		`{"sha256":"` + strings.ToUpper(sum) + `","length":1,"entropy":0}`,
		`{"sha256":"` + sum + `","length":1,"entropy":0,"note":1}`,
	} {
		if d, ok := attachment.ParseDigest(mustParse(t, text)); ok {
			t.Errorf("%s is taken for the digest %+v", text, d)
		}
	}
}

func TestCheck(t *testing.T) {
	a, b := newAttachment(1, "first"), newAttachment(2, "second")
	data := mustParse(t, `{"reason":`+digestJSON(t, a)+`,"meta":{"notes":[1,`+digestJSON(t, b)+`]}}`)
	if n := len(attachment.DigestsIn(data)); n != 2 {
		t.Fatalf("%d digests found, want 2", n)
	}

	for name, attachments := range map[string][]attachment.Attachment{"none": nil, "one": {b}, "both": {a, b}} {
		if err := attachment.Check(data, attachments); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}

	for name, attachments := range map[string][]attachment.Attachment{
		"another text": {newAttachment(1, "First")}, "another salt": {newAttachment(3, "first")}, "twice": {a, a},
		"empty": {newAttachment(1, "")}, "too many": slices.Repeat([]attachment.Attachment{a}, attachment.PerProofMax+1),
	} {
		if err := attachment.Check(data, attachments); pci.CodeOf(err) != pci.RejectSchema {
			t.Errorf("%s: %v", name, err)
		}
	}

	for _, tampered := range []string{
		strings.Replace(digestJSON(t, a), `"length":5`, `"length":6`, 1),
		strings.Replace(digestJSON(t, a), `"entropy":1.0`, `"entropy":0.5`, 1),
	} {
		if tampered == digestJSON(t, a) {
			t.Fatal("the digest was not changed: ", tampered)
		}
		if err := attachment.Check(mustParse(t, `{"reason":`+tampered+`}`), []attachment.Attachment{a}); pci.CodeOf(err) != pci.RejectSchema {
			t.Errorf("%s: %v", tampered, err)
		}
	}
}

// TestDocument checks the worked example in docs/spec/envelope.md.
func TestDocument(t *testing.T) {
	page, err := os.ReadFile("../../docs/spec/envelope.md")
	if err != nil {
		t.Fatal(err)
	}

	block := func(name string) string {
		_, rest, found := strings.Cut(string(page), "```json "+name+"\n")
		text, _, ended := strings.Cut(rest, "\n```")
		if !found || !ended {
			t.Fatalf("the page has no block %s", name)
		}
		return text
	}

	envelope, attachments, err := attachment.Split([]byte(block("submission")))
	if err != nil || len(attachments) != 1 || string(envelope) != "{}" {
		t.Fatalf("Split of the documented submission = %s, %v, %v; want {} and one attachment", envelope, attachments, err)
	}
	if got := digestJSON(t, attachments[0]); got != block("digest") {
		t.Errorf("the digest is %s", got)
	}
	if got := string(attachment.Join(envelope, attachments)); got != block("submission") {
		t.Errorf("the submission is %s", got)
	}
}

// digestFromFields is a reference for [attachment.ParseDigest] that works on an object's parsed fields.
func digestFromFields(fields []pci.Field) (d attachment.Digest, ok bool) {
	if len(fields) != 3 {
		return attachment.Digest{}, false
	}
	entropy := fields[0]
	length := fields[1]
	sum := fields[2]
	if entropy.Name != "entropy" || length.Name != "length" || sum.Name != "sha256" {
		return attachment.Digest{}, false
	}
	if !pci.DecodeHex(d.SHA256[:], sum.Value.String()) {
		return attachment.Digest{}, false
	}

	var isInt, isFloat bool
	d.Length, isInt = length.Value.Int64()
	d.Entropy, isFloat = entropy.Value.Float64()
	validLength := isInt && d.Length >= 1 && d.Length <= attachment.TextBytesMax
	validEntropy := isFloat && d.Entropy >= 0 && d.Entropy <= 1
	if !validLength || !validEntropy {
		return attachment.Digest{}, false
	}
	return d, true
}

// walkDigests finds digests by visiting every value, and checks that ParseDigest and DigestsIn agree at each one.
func walkDigests(t *testing.T, v pci.Value) (found []attachment.Digest) {
	want, isDigest := digestFromFields(v.Fields())
	if got, ok := attachment.ParseDigest(v); got != want || ok != isDigest {
		t.Fatalf("ParseDigest(%s) = %#v, %v; want %#v, %v", v.Canonical(), got, ok, want, isDigest)
	}

	if isDigest {
		found = append(found, want)
	}
	for _, field := range v.Fields() {
		found = append(found, walkDigests(t, field.Value)...)
	}
	for _, element := range v.Elems() {
		found = append(found, walkDigests(t, element)...)
	}

	if got := attachment.DigestsIn(v); !slices.Equal(got, found) {
		t.Fatalf("In(%s) = %v, want %v", v.Canonical(), got, found)
	}
	return found
}

// FuzzDigests compares the substring search in canonical JSON with a walk of the structure. Digests determine quota
// charges, so a sender must be unable to hide or fake one.
func FuzzDigests(f *testing.F) {
	// One character stands for each part of a digest, so that small mutations rearrange the parts.
	sum := strings.Repeat("ab", 32)
	digest := `{"entropy":0.5,"length":3,"sha256":"` + sum + `"}`
	parts := strings.NewReplacer("D", digest, "Q", strconv.Quote(digest), "H", sum,
		"N", `"entropy":`, "L", `"length":`, "S", `"sha256":`)

	for _, seed := range []string{
		`D`, `[D,{"a":D,"b":[[D]]},D]`, `{ S"H", L1, "\u0065ntropy":1 }`, `null`,
		// Strings and names that contain a part of the pattern.
		`Q`, `{Q:Q}`, `{"a":"{",N0,L1,S"H"}`, `{"a{":D,"{":D}`, `["{","entropy","\\",D,"\\{",D]`,
		`{"a{\"entropy":0,L1,S"H"}`, `{N0,L1,S"H\"}"}`, `{N",",L",",S"}"}`,
		// Parts in different objects, and too many or too few fields.
		`{ND,LD,SD}`, `{N{N{ND}},L1,S"H"}`, `{"a":{N0},L1,S"H"}`, `{"a":{N0,L1},S"H"}`,
		`{N0,"f":1,L1,S"H"}`, `{N0,L1,"m":1,S"H"}`, `{N0,L1,S"H","z":"H"}`, `{N0,S"H"}`,
		// Values at and beyond their limits.
		`[{N0,L0,S"H"},{N1,L65536,S"H"},{N1,L65537,S"H"},{N0,L1.0,S"H"},{N0,L1e2,S"H"},{N0,L"1",S"H"}]`,
		`[{N-0.0,L1,S"H"},{N-0.1,L1,S"H"},{N1.01,L1,S"H"},{N1e-7,L1,S"H"},{Nnull,L1,S"H"},{N"0",L1,S"H"}]`,
		`[{N0,L1,S"H0"},{N0,L1,S""},{N0,L1,S["H"]}]`,
	} {
		mustParse(f, parts.Replace(seed))
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, text string) {
		if v, err := pci.Parse([]byte(parts.Replace(text)), pci.Limits{}); err == nil {
			walkDigests(t, v)
		}
	})
}
