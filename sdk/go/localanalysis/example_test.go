package localanalysis_test

import (
	"fmt"
	"log"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/localanalysis"
)

func ExampleEffects() {
	input, err := pci.FromGo(map[string]any{"command": "rm -rf /"})
	if err != nil {
		log.Fatal(err)
	}

	effects, err := localanalysis.Effects("Bash", input, nil, nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(effects)
	// Output: [delete all files in system directories]
}
