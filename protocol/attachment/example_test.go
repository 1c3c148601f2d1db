package attachment_test

import (
	"crypto/rand"
	"fmt"
	"log"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// The signed payload contains only the salted digest of an attachment. That still binds the signer to the text.
func Example() {
	reason := attachment.Attachment{Text: "Refund for Jane Doe"}
	rand.Read(reason.Salt[:])

	digest, err := reason.Digest()
	if err != nil {
		log.Fatal(err)
	}

	data, err := pci.FromGo(map[string]any{"session": "support-3", "reason": digest.Fields()})
	if err != nil {
		log.Fatal(err)
	}

	forged := attachment.Attachment{Salt: reason.Salt, Text: "Refund for John Doe"}
	fmt.Println("original matches:", attachment.Check(data, []attachment.Attachment{reason}) == nil)
	fmt.Println("forgery matches:", attachment.Check(data, []attachment.Attachment{forged}) == nil)
	fmt.Println("valid after erasure:", attachment.Check(data, nil) == nil)
	// Output:
	// original matches: true
	// forgery matches: false
	// valid after erasure: true
}
