package repo

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// unfuzzedDecoders compares the source files that decode bytes with a document's table. Its rows have the form
// | `folder` | what | `file.go`, … | `FuzzTarget`, … |, where a target in another folder is written folder.FuzzTarget.
func unfuzzedDecoders(t *testing.T, root, document, folders string) (findings []string) {
	// Each pattern begins with a literal, which package regexp finds much faster than one of several alternatives.
	var decoderCalls []*regexp.Regexp
	for _, pattern := range []string{
		`json\.(Unmarshal|NewDecoder)\(`, `\.Unmarshal(First)?\(`, `yaml\.NewDecoder\(`, `BigEndian\.Uint`,
		`pem\.Decode\(`, `pci\.(Parse|Decode|DecodeCanonical)\(`, `pci\.Decoder\b`, `tlog\.Parse`, `note\.Open\(`,
		`torchwood\.(Parse|Read)`, `ReadMessage\(`,
	} {
		decoderCalls = append(decoderCalls, regexp.MustCompile(pattern))
	}
	decodes := func(text string) bool {
		return slices.ContainsFunc(decoderCalls, func(call *regexp.Regexp) bool { return call.MatchString(text) })
	}

	declaration := regexp.MustCompile(`\nfunc (Fuzz\w+)\(`)
	decoders, targets := map[string]bool{}, map[string]bool{}
	for _, p := range files(t, root, `^(`+folders+`)/.*\.go$`) {
		text := read(t, root, p)
		switch {
		case strings.HasSuffix(p, "_test.go"):
			for _, m := range declaration.FindAllStringSubmatch(text, -1) {
				targets[path.Dir(p)+"."+m[1]] = true
			}
		case matches("agent/hook/fakemodel/... agent/internal/governtest/... fsm/fsmtest/... fsm/internal/fsmrig/...", p):
			// test kits
		case matches("node/ui/... node/dev/...", p):
			// they read only what this program wrote or checked
		case !strings.Contains(p, "/testdata/") && decodes(text):
			decoders[p] = true
		}
	}

	quoted := regexp.MustCompile("`([\\w./]+)`")
	for _, row := range regexp.MustCompile("(?m)^\\| `([\\w/]+)` \\|[^|]*\\|([^|]*)\\|([^|]*)\\|$").FindAllStringSubmatch(read(t, root, document), -1) {
		for _, file := range quoted.FindAllStringSubmatch(row[2], -1) {
			if p := path.Join(row[1], file[1]); !decoders[p] {
				findings = append(findings, fmt.Sprintf("%s lists %s, which decodes nothing", document, p))
			} else {
				delete(decoders, p)
			}
		}
		for _, target := range quoted.FindAllStringSubmatch(row[3], -1) {
			name := target[1]
			if !strings.Contains(name, ".") {
				name = row[1] + "." + name
			}
			if !targets[name] {
				findings = append(findings, fmt.Sprintf("%s lists the fuzz target %s, which does not exist",
					document, name))
			}
		}
	}

	for p := range decoders {
		findings = append(findings, fmt.Sprintf("%s decodes bytes, but %s does not list its fuzz target", p, document))
	}

	slices.Sort(findings)
	return findings
}

func TestDecoders_AllHaveFuzzTargets(t *testing.T) {
	const folders = "agent|cmd/bizra|consensus|fsm|gossip|governance|guard/condition|guard/leaderanalysis|guard/origin|guard/secret|node|p2p|pci|" +
		"protocol|sdk|storage/backup|storage/internal|storage/lake|storage/memoryindex|storage/userfile"

	expectNone(t, unfuzzedDecoders(t, repository, "test/repo/testdata/decoders.md", folders))
	root := plant(t, map[string]string{
		"doc.md":   "| `a` | x | `old.go` | `FuzzGone` |\n",
		"a/new.go": "package a\n\nfunc f() { json.Unmarshal(nil, nil) }\n",
	})
	expect(t, unfuzzedDecoders(t, root, "doc.md", "a"), "a/new.go decodes bytes", "lists a/old.go, which decodes nothing", "lists the fuzz target a.FuzzGone")
}
