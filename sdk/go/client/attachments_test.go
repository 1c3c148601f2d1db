package client_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

func TestComplete_AttachmentModes(t *testing.T) {
	const payload = `{"action":"session.transition","data":{"session":"s","tool":"move","reason":"private","input":{"a":1},` +
		`"meta":{"description":"secret","rationale":"","ticket":"T-1"}}}`
	sign := func(payload string, signer client.Sender, known client.Context) *client.Proof {
		t.Helper()
		p, err := client.ParsePayload([]byte(payload))
		if err != nil {
			t.Fatal(err)
		}

		signer.Key = pci.NewKeyFromSeed([32]byte{9})
		proof, err := client.Complete(p, signer, known)
		if err != nil {
			t.Fatal(err)
		}
		return proof
	}

	for mode, attachments := range map[string]int{"": 3, client.AttachmentsBeside: 3, client.AttachmentsNone: 0, client.AttachmentsPlain: 0} {
		t.Run("mode "+mode, func(t *testing.T) {
			proof := sign(payload, client.Sender{Attachments: mode}, client.Context{})
			data := string(proof.Payload.Data.AppendCanonical(nil))
			for _, text := range []string{"private", "secret", `"input":{"a":1}`} {
				if got, want := strings.Contains(data, text), mode == client.AttachmentsPlain; got != want {
					t.Errorf("%s is in the data %s: %t, want %t", text, data, got, want)
				}
			}
			check.Equal(t, len(proof.Attachments), attachments)
			if !strings.Contains(data, `"tool":"move"`) {
				t.Errorf("the data is %s, want the tool in it", data)
			}
			if !strings.Contains(data, "T-1") {
				t.Errorf("the data is %s, want T-1 in it", data)
			}
		})
	}

	// The directories go wherever the input goes.
	dirs := client.Directories{Dir: "/home/ada/shop", Project: "/home/ada/shop", Home: "/home/ada"}
	for mode, sent := range map[string]bool{client.AttachmentsBeside: true, client.AttachmentsNone: false} {
		t.Run("directories in mode "+mode, func(t *testing.T) {
			proof := sign(payload, client.Sender{Attachments: mode, Directories: dirs}, client.Context{})
			data := proof.Payload.Data.Canonical()
			isSent := strings.Contains(string(proof.Submission()), dirs.Home)
			check.Equal(t, isSent, sent)
			if strings.Contains(data, dirs.Home) {
				t.Errorf("the data is %s, want no directory in it", data)
			}
			if strings.Contains(data, "effects") {
				t.Errorf("the data is %s, want no effects", data)
			}
		})
	}

	p, err := client.ParsePayload([]byte(payload))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.Complete(p, client.Sender{Key: pci.NewKeyFromSeed([32]byte{9}), Attachments: "besides"}, client.Context{}); err == nil {
		t.Error("a mode that is none was taken")
	}
}
