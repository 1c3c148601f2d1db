package main

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

const (
	runtimeDir     = "internal/mutant"
	runtimePackage = "github.com/bizra/bizra/" + runtimeDir
)

//go:embed testdata/mutant.go
var runtimeSource string

// program is the code behind the guarantees, with all its mutants compiled in.
type program struct {
	mutants []*mutant         // in the order of their numbers
	sources map[string]string // instrumented, by file
}

// readProgram generates the mutants of the repository in root.
func readProgram(root string, scope []guarantee) (*program, error) {
	prog := &program{sources: map[string]string{runtimeDir + "/mutant.go": runtimeSource}}
	for _, guarantee := range scope {
		for name := range strings.FieldsSeq(guarantee.files) {
			if err := prog.addFile(root, name+".go", guarantee.name); err != nil {
				return nil, fmt.Errorf("%w; if the code has moved, update test/mutants/random/scope.go", err)
			}
		}
	}
	return prog, nil
}

func (p *program) addFile(root, file, guarantee string) error {
	source, err := os.ReadFile(filepath.Join(root, file)) //nolint:gosec // a file of this repository
	if err != nil {
		return err
	}

	mutants, err := generate(file, string(source))
	if err != nil {
		return err
	}
	if len(mutants) == 0 {
		return fmt.Errorf("%s has no checks", file)
	}

	for _, m := range mutants {
		p.mutants = append(p.mutants, m)
		m.number = len(p.mutants)
		m.guarantee = guarantee
	}
	p.sources[file] = instrument(string(source), runtimePackage, mutants)
	return nil
}

// writeOverlay writes the instrumented files into dir, and returns the path of a file for `go -overlay`.
func (p *program) writeOverlay(dir string) (string, error) {
	replace := map[string]string{}
	for file, source := range p.sources {
		// With the suffix .go, `go test ./...` would take dir for a package.
		replace[file] = filepath.Join(dir, flat(file)+".txt")
		if err := os.WriteFile(replace[file], []byte(source), 0o600); err != nil {
			return "", err
		}
	}

	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, text, 0o600)
}

// flat turns a path into a file name.
func flat(path string) string { return strings.ReplaceAll(path, "/", "-") }
