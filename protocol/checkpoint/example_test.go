package checkpoint_test

import (
	"bytes"
	"errors"
	"fmt"
	"log"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// A region signs a checkpoint, and anybody with its public log key verifies it.
func ExampleOpen() {
	logKey := pci.NewKeyFromSeed([32]byte{1}) // a verifier takes the public key from the federation document
	signed, err := checkpoint.Sign(&checkpoint.Checkpoint{OriginLine: "acme/eu", Size: 42, Document: 1}, logKey)
	if err != nil {
		log.Fatal(err)
	}

	verified, err := checkpoint.Open(signed, "acme/eu", logKey.Public())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("region", verified.Region(), "has", verified.Size, "entries")

	tampered := bytes.Replace(signed, []byte("\n42\n"), []byte("\n41\n"), 1)
	_, err = checkpoint.Open(tampered, "acme/eu", logKey.Public())
	fmt.Println("tampering detected:", errors.Is(err, checkpoint.ErrNote))
	// Output:
	// region eu has 42 entries
	// tampering detected: true
}

// Two signed checkpoints with the same size and different roots prove that a region has forked its ledger.
func ExampleContradiction() {
	logKey := pci.NewKeyFromSeed([32]byte{1})
	sign := func(root [32]byte) []byte {
		signed, err := checkpoint.Sign(&checkpoint.Checkpoint{OriginLine: "acme/eu", Size: 42, Root: root, Document: 1}, logKey)
		if err != nil {
			log.Fatal(err)
		}
		return signed
	}

	evidence := checkpoint.Contradiction(sign([32]byte{1}), sign([32]byte{2}))
	fmt.Println("fork proven:", evidence.Check("acme/eu", logKey.Public()) == nil)
	// Output: fork proven: true
}
