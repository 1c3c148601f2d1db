package federation_test

import (
	"fmt"
	"log"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
)

// A verifier reads the federation document that it trusts, and takes the regions' keys from it.
func ExampleParse() {
	text := fsmtest.New(4, 3).Document.Canonical() // in your program: os.ReadFile("federation.json")

	doc, err := federation.Parse(text)
	if err != nil {
		log.Fatal(err)
	}

	fmt.Println("version", doc.Version, "has the regions", doc.RegionNames())
	if region, ok := doc.Region("b"); ok {
		fmt.Println("region b starts with", len(region.Voters), "voters")
	}
	// Output:
	// version 1 has the regions [a b c d]
	// region b starts with 3 voters
}

func ExampleQuorum() {
	for _, regions := range []int{1, 3, 4, 7} {
		fmt.Printf("regions %d: quorum %d, tolerated faults %d\n",
			regions, federation.Quorum(regions), federation.FaultsTolerated(regions))
	}
	// Output:
	// regions 1: quorum 1, tolerated faults 0
	// regions 3: quorum 3, tolerated faults 0
	// regions 4: quorum 3, tolerated faults 1
	// regions 7: quorum 5, tolerated faults 2
}
