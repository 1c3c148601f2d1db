package constitution_test

import (
	"fmt"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
)

func Example() {
	c, err := constitution.Parse([]byte(`
version: 1
rules:
  - name: home
    deny: {does: delete, where: [home, system]}
    message: Delete files of the project only.
`))
	if err != nil {
		fmt.Println(err)
		return
	}

	for _, e := range []effect.Effect{
		{Does: "delete", What: "files", Where: "project"},
		{Does: "delete", What: "files", Where: "home"},
	} {
		fmt.Printf("%v: %s\n", e, effect.Decide(c.Rules, effect.Call{Effects: []effect.Effect{e}}).Verdict)
	}
	// Output:
	// delete files: allow
	// delete files in the home directory: deny
}

func ExampleProblems() {
	_, err := constitution.Parse([]byte("version: 1\nthresholds:\n  ihsan_min: 95\n"))
	fmt.Println(err)
	// Output:
	// constitution: line 3, column 14: thresholds.ihsan_min: is 95, but must be from 0 to 1
}
