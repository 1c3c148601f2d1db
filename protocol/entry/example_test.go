package entry_test

import (
	"fmt"
	"log"

	"github.com/bizra/bizra/protocol/entry"
)

// Parse reads the data of a leaf, which a program gets from a node, a tile or a bundle.
func ExampleParse() {
	data := `{"envelope":null,"index":7,"kind":"version","outcome":{"program":"1.2.0","state_version":5},` +
		`"region":"a","time":1772452800000,"v":1}`

	e, err := entry.Parse([]byte(data))
	if err != nil {
		log.Fatal(err)
	}

	fmt.Println("entry", e.Index, "of region", e.Region, "activates state version", e.Outcome.StateVersion)
	// Output: entry 7 of region a activates state version 5
}
