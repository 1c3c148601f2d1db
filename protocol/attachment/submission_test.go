package attachment_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

func TestSubmission_JoinAndSplit(t *testing.T) {
	const envelope = `{"envelope_id":"x","payload":{}}`
	attachments := []attachment.Attachment{newAttachment(1, "é\n\"quoted\""), newAttachment(2, "x")}
	got, gotAttachments, err := attachment.Split(attachment.Join([]byte(envelope), attachments))
	if err != nil || string(got) != envelope || !slices.Equal(gotAttachments, attachments) {
		t.Errorf("got %s and %v: %v", got, gotAttachments, err)
	}

	got, gotAttachments, err = attachment.Split([]byte(" {\n \"attachments\": [], \"proof\": " + envelope + "}"))
	if err != nil || string(got) != envelope || len(gotAttachments) != 0 {
		t.Errorf("with the attachments first: got %s and %v: %v", got, gotAttachments, err)
	}

	for _, alone := range []string{envelope, "", "{", "no JSON"} {
		if got, gotAttachments, err := attachment.Split([]byte(alone)); err != nil || string(got) != alone || gotAttachments != nil {
			t.Errorf("%q: got %q and %v: %v", alone, got, gotAttachments, err)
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
		again, gotAttachments, err := attachment.Split(attachment.Join(envelope, attachments))
		if err != nil || string(again) != string(envelope) || !slices.Equal(gotAttachments, attachments) {
			t.Fatalf("%q: got %s and %v again: %v", submission, again, gotAttachments, err)
		}
	})
}

func TestOpen_RemembersHashOnlyOfUnchangedAttachment(t *testing.T) {
	// Hashing a text of this length allocates, which shows whether it is hashed again.
	sent := newAttachment(1, strings.Repeat("a", 1000))
	data := mustParse(t, `{"reason":`+digestJSON(t, sent)+`}`)
	draft := pci.Draft{AgentType: pci.AgentPAT, AgentID: "a", Action: "session.open", Data: data}
	envelope, err := pci.Sign(draft, pci.NewKeyFromSeed([32]byte{1}))
	if err != nil {
		t.Fatal(err)
	}

	_, opened, err := attachment.Open(attachment.Join(envelope.Canonical(), []attachment.Attachment{sent}))
	if err != nil {
		t.Fatal(err)
	}
	if allocations := testing.AllocsPerRun(10, func() { opened[0].Sum() }); allocations != 0 {
		t.Errorf("the hash of an opened attachment takes %v allocations, want 0", allocations)
	}

	for name, change := range map[string]func(*attachment.Attachment){
		"nothing":  func(*attachment.Attachment) {},
		"the salt": func(a *attachment.Attachment) { a.Salt[0]++ },
		"the text": func(a *attachment.Attachment) { a.Text = strings.Repeat("b", 1000) },
	} {
		changed := opened[0]
		change(&changed)

		fresh := attachment.Attachment{Salt: changed.Salt, Text: changed.Text}
		if got, want := changed.Sum(), fresh.Sum(); got != want {
			t.Errorf("after changing %s, the hash is %x, want %x", name, got, want)
		}
	}
}

// FuzzOpen checks that the fast paths of Open and Envelope agree with parsing the whole submission first.
func FuzzOpen(f *testing.F) {
	sign := func(a attachment.Attachment) string {
		data := mustParse(f, `{"reason":`+digestJSON(f, a)+`,"signature":{},"attachments":[],"timestamp":""}`)
		draft := pci.Draft{AgentType: pci.AgentPAT, AgentID: "a", Action: "session.open", Data: data}
		e, err := pci.Sign(draft, pci.NewKeyFromSeed([32]byte{1}))
		if err != nil {
			f.Fatal(err)
		}
		return string(attachment.Join(e.Canonical(), []attachment.Attachment{a}))
	}

	joined := sign(newAttachment(1, `a,"attachments":[]`))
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
		envelope, wantAttachments, wantErr := attachment.Split([]byte(submission))
		if wantErr == nil {
			want, wantErr = pci.Decode(envelope)
		}
		if wantErr == nil {
			wantErr = attachment.Check(want.Payload.Data, wantAttachments)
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
		isSame := func(a, b attachment.Attachment) bool {
			return a.Salt == b.Salt && a.Text == b.Text && a.Sum() == b.Sum()
		}
		if !slices.EqualFunc(attachments, wantAttachments, isSame) {
			t.Fatalf("got the attachments %v, want %v", attachments, wantAttachments)
		}

		for _, sent := range [][]byte{want.Canonical(), attachment.Join(want.Canonical(), attachments)} {
			if digest, ok := attachment.JoinedDigest(sent); !ok || digest != want.Digest() {
				t.Fatalf("%s has the digest %x, want %x", sent, digest, want.Digest())
			}
		}
	})
}
