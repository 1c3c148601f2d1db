package verify_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/go/verify"
)

func Example() {
	document, bundle := sample("four regions, trusted since the first document") // federation.json, and from `bizra bundle`
	trust, err := verify.NewTrust(document, "")
	if err != nil {
		log.Fatal(err)
	}

	report, err := trust.Verify(bundle)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("valid:", report.Valid())
	// Output: valid: true
}

// A region cannot go back to the time when it was alone, although it still has all keys of that time.
func ExampleTrust_Verify_forged() {
	document, bundle := sample("the first region alone, after three regions joined")
	trust, err := verify.NewTrust(document, "")
	if err != nil {
		log.Fatal(err)
	}

	_, err = trust.Verify(bundle)
	fmt.Println("invalid:", errors.Is(err, certificate.ErrInvalid))
	// Output: invalid: true
}

// sample returns a case of the shared test vectors.
func sample(name string) (document, bundle []byte) {
	var vectors struct {
		Cases []struct{ Name, Trusted, Bundle string }
	}
	text, err := os.ReadFile("../../../test/testdata/vectors/histories.json")
	if err == nil {
		err = json.Unmarshal(text, &vectors)
	}

	for _, c := range vectors.Cases {
		if c.Name == name {
			return []byte(c.Trusted), []byte(c.Bundle)
		}
	}
	panic(fmt.Sprintf("no case %q (%v)", name, err))
}
