package certificate_test

import (
	"fmt"
	"log"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
)

// A light client verifies a certificate with nothing but the federation document that it trusts.
func ExampleClient_Verify() {
	// Three of four regions have signed a checkpoint of region a. A program gets the certificate from a node.
	fed := fsmtest.New(4, 1)
	served := fed.Certificate("a", 42, [32]byte{1}, 1_772_452_800_000)

	verified, err := certificate.NewClient(fed.Document).Verify(served)
	if err != nil {
		log.Fatal(err)
	}

	point := verified.Checkpoint()
	fmt.Println("region", point.Region(), "has", point.Size, "entries, cosigned by", verified.Cosigners())
	// Output: region a has 42 entries, cosigned by [b c]
}
