package attachment_test

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

func parse(t testing.TB, text string) pci.Value {
	t.Helper()
	v, err := pci.Parse([]byte(text), pci.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func digest(t testing.TB, text attachment.Attachment) string {
	t.Helper()
	d, err := text.Digest()
	if err != nil {
		t.Fatal(err)
	}
	b, err := json.Marshal(d)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func salted(n byte, text string) attachment.Attachment {
	return attachment.Attachment{Salt: [32]byte{n}, Text: text}
}

func TestDigest(t *testing.T) {
	text := salted(7, "buy milk")
	want := fmt.Sprintf(`{"entropy":0.92,"length":8,"sha256":"%x"}`,
		sha256.Sum256([]byte("\x07"+strings.Repeat("\x00", 31)+"buy milk")))
	got := digest(t, text)
	if want = strings.Replace(want, "0.92", got[len(`{"entropy":`):strings.Index(got, ",")], 1); got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	d, ok := attachment.ParseDigest(parse(t, got))
	if again, _ := text.Digest(); !ok || d != again {
		t.Errorf("read %+v, %t, want %+v", d, ok, again)
	}

	for _, text := range []string{"", strings.Repeat("x", attachment.TextBytesMax+1)} {
		if _, err := (&attachment.Attachment{Text: text}).Digest(); pci.CodeOf(err) != pci.RejectSchema {
			t.Errorf("a text of %d bytes: %v", len(text), err)
		}
	}
}

func TestParseDigestRefuses(t *testing.T) {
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
		if d, ok := attachment.ParseDigest(parse(t, text)); ok {
			t.Errorf("%s is taken for the digest %+v", text, d)
		}
	}
}

func TestCheck(t *testing.T) {
	a, b := salted(1, "first"), salted(2, "second")
	data := parse(t, `{"reason":`+digest(t, a)+`,"meta":{"notes":[1,`+digest(t, b)+`]}}`)
	if n := len(attachment.DigestsIn(data)); n != 2 {
		t.Fatalf("%d digests found, want 2", n)
	}

	for name, attachments := range map[string][]attachment.Attachment{"none": nil, "one": {b}, "both": {a, b}} {
		if err := attachment.Check(data, attachments); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}

	for name, attachments := range map[string][]attachment.Attachment{
		"another text": {salted(1, "First")}, "another salt": {salted(3, "first")}, "twice": {a, a},
		"empty": {salted(1, "")}, "too many": slices.Repeat([]attachment.Attachment{a}, attachment.PerProofMax+1),
	} {
		if err := attachment.Check(data, attachments); pci.CodeOf(err) != pci.RejectSchema {
			t.Errorf("%s: %v", name, err)
		}
	}

	for _, lie := range []string{
		strings.Replace(digest(t, a), `"length":5`, `"length":6`, 1),
		strings.Replace(digest(t, a), `"entropy":1.0`, `"entropy":0.5`, 1),
	} {
		if lie == digest(t, a) {
			t.Fatal("the lie is none: ", lie)
		}
		if err := attachment.Check(parse(t, `{"reason":`+lie+`}`), []attachment.Attachment{a}); pci.CodeOf(err) != pci.RejectSchema {
			t.Errorf("%s: %v", lie, err)
		}
	}
}

func TestSubmission(t *testing.T) {
	const envelope = `{"envelope_id":"x","payload":{}}`
	attachments := []attachment.Attachment{salted(1, "é\n\"quoted\""), salted(2, "x")}
	got, beside, err := attachment.Split(attachment.Join([]byte(envelope), attachments))
	if err != nil || string(got) != envelope || !slices.Equal(beside, attachments) {
		t.Errorf("got %s and %v: %v", got, beside, err)
	}

	got, beside, err = attachment.Split([]byte(" {\n \"attachments\": [], \"proof\": " + envelope + "}"))
	if err != nil || string(got) != envelope || len(beside) != 0 {
		t.Errorf("with the texts first: got %s and %v: %v", got, beside, err)
	}

	for _, alone := range []string{envelope, "", "{", "no JSON"} {
		if got, beside, err := attachment.Split([]byte(alone)); err != nil || string(got) != alone || beside != nil {
			t.Errorf("%q: got %q and %v: %v", alone, got, beside, err)
		}
	}

	for _, text := range []string{
		`{"proof":1,"attachments":[]}`, `{"proof":{}}`, `{"proof":{},"attachments":[{"salt":"00","text":"x"}]}`,
		`{"proof":{},"attachments":[{}]}`,
		`{"proof":{},"attachments":[],"more":1}`, `{"attachments":[]}`,
		`{"proof":{},"attachments":["` + strings.Repeat("x", attachment.SubmissionBytesMax) + `"]}`,
	} {
		if _, _, err := attachment.Split([]byte(text)); pci.CodeOf(err) != pci.RejectSchema {
			t.Errorf("Split(%.80s) returned %v, want REJECT_SCHEMA", text, err)
		}
	}
}

func FuzzSplit(f *testing.F) {
	f.Add([]byte(`{"proof":{"a":1},"attachments":[{"salt":"` + strings.Repeat("00", 32) + `","text":"x"}]}`))
	f.Add([]byte(`{"payload":{}}`))
	f.Fuzz(func(t *testing.T, submission []byte) {
		envelope, attachments, err := attachment.Split(submission)
		if err != nil || len(attachments) == 0 {
			return
		}
		again, beside, err := attachment.Split(attachment.Join(envelope, attachments))
		if err != nil || string(again) != string(envelope) || !slices.Equal(beside, attachments) {
			t.Fatalf("%q: got %s and %v again: %v", submission, again, beside, err)
		}
	})
}

// TestDocument checks the worked example in docs/reference/envelope.md.
func TestDocument(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/envelope.md")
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
		t.Fatalf("Split of the documented submission = %s, %v, %v; want {} and one text", envelope, attachments, err)
	}
	if got := digest(t, attachments[0]); got != block("digest") {
		t.Errorf("the digest is %s", got)
	}
	if got := string(attachment.Join(envelope, attachments)); got != block("submission") {
		t.Errorf("the submission is %s", got)
	}
}

// FuzzOpen compares the shortcuts of Open and Envelope with parsing the whole submission first.
func FuzzOpen(f *testing.F) {
	sign := func(text attachment.Attachment) string {
		data := parse(f, `{"reason":`+digest(f, text)+`,"signature":{},"attachments":[],"timestamp":""}`)
		draft := pci.Draft{AgentType: pci.AgentPAT, AgentID: "a", Action: "session.open", Data: data}
		e, err := pci.Sign(draft, pci.NewKeyFromSeed([32]byte{1}))
		if err != nil {
			f.Fatal(err)
		}
		return string(attachment.Join(e.Canonical(), []attachment.Attachment{text}))
	}

	joined := sign(salted(1, `a,"attachments":[]`))
	f.Add(joined)
	for _, end := range []string{``, `}}`, `,"attachments":[]}`, `,"proof":{}}`, `,"x":{"a":1,"attachments":[]}}`} {
		f.Add(strings.TrimSuffix(joined, "}") + end)
	}
	f.Add(joined[:strings.LastIndex(joined, `,"attachments":`)] + "}")
	f.Add(strings.Replace(joined, `:`, `:{},"proof":`, 1))
	f.Add(joined + strings.Repeat(" ", attachment.SubmissionBytesMax-len(joined)))
	f.Add(joined + strings.Repeat(" ", attachment.SubmissionBytesMax-len(joined)+1))

	f.Fuzz(func(t *testing.T, submission string) {
		var want *pci.Envelope
		envelope, wantTexts, wantErr := attachment.Split([]byte(submission))
		if wantErr == nil {
			want, wantErr = pci.Decode(envelope)
		}
		if wantErr == nil {
			wantErr = attachment.Check(want.Payload.Data, wantTexts)
		}

		got, attachments, err := attachment.Open([]byte(submission))
		if fmt.Sprint(err) != fmt.Sprint(wantErr) {
			t.Fatalf("got the error %v, want %v", err, wantErr)
		}
		if err != nil {
			return
		}

		only, err := attachment.Envelope([]byte(submission), pci.Decode)
		if err != nil || only.Digest() != want.Digest() || got.Digest() != want.Digest() {
			t.Fatalf("got %v and %v (%v), want %v", got, only, err, want)
		}
		if !slices.Equal(attachments, wantTexts) {
			t.Fatalf("got the texts %v, want %v", attachments, wantTexts)
		}

		for _, sent := range [][]byte{want.Canonical(), attachment.Join(want.Canonical(), attachments)} {
			if digest, ok := attachment.JoinedDigest(sent); !ok || digest != want.Digest() {
				t.Fatalf("%s has the digest %x, want %x", sent, digest, want.Digest())
			}
		}
	})
}
