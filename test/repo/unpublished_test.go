package repo

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// findUnpublishedAddresses finds addresses and packages of bizra that do not exist yet. A stranger could register one,
// and our readers would then install that stranger's code. Delete a pattern when its address is ours.
func findUnpublishedAddresses(t *testing.T, root string) (findings []string) {
	promise := regexp.MustCompile(strings.Join([]string{
		`(://|@|www\.)(github|raw\.githubusercontent)\.com[/:]bizra\b|(--repo|clone) bizra/`,
		`\b(ghcr|docker|quay)\.io/bizra\b|\b(docker|podman) (pull|run)\b.* bizra/`,
		`(://|@)([\w-]+\.)*bizra\.(com|org|net|io|dev|ai|sh|github\.io|readthedocs\.io)\b`,
		`\b(pkg\.go\.dev|pypi\.org|npmjs\.com|shields\.io)/\S*bizra`,
		`\bgo (get|install|run)( -\S+)* github\.com/bizra`,
		`\b((pip[3x]?|uv|poetry|p?npm|yarn|brew|apt|apt-get|dnf) (install|add|i)|npx|uvx)( -\S+)* ['"]?bizra([^\w./-]|$)`,
	}, "|"))

	for _, path := range files(t, root, ``) {
		if strings.HasSuffix(path, "_test.go") || strings.Contains(path, "/testdata/") {
			continue
		}

		for i, line := range strings.Split(read(t, root, path), "\n") {
			if strings.Contains(line, "bizra") && promise.MatchString(line) {
				findings = append(findings, fmt.Sprintf("%s:%d: %q is not published; name a file, or docs/install.md",
					path, i+1, promise.FindString(line)))
			}
		}
	}

	return findings
}

func TestFiles_NameNoUnpublishedAddress(t *testing.T) {
	expectNone(t, findUnpublishedAddresses(t, repository))

	for line, want := range map[string]int{
		"git clone https://github.com/bizra/bizra":           1,
		"git clone git@github.com:bizra/bizra":               1,
		"gh attestation verify --repo bizra/bizra a.deb":     1,
		"image: ghcr.io/bizra/bizra-sim":                     1,
		"docker run --rm bizra/bizra":                        1,
		"see https://docs.bizra.dev/":                        1,
		"write to security@bizra.org":                        1,
		"https://pkg.go.dev/github.com/bizra/bizra":          1,
		"go install github.com/bizra/bizra/cmd/bizra@latest": 1,
		"pip install -U 'bizra[langchain]'":                  1,
		"`npm i bizra`":                                      1,
		"brew install bizra":                                 1,
		`import "github.com/bizra/bizra/pci"`:                0,
		"pip install bizra-0.1.0-py3-none-any.whl":           0,
		"npm install ~/bizra/bin/bizra.tgz":                  0,
		"docker run localhost/bizra":                         0,
	} {
		if got := findUnpublishedAddresses(t, plant(t, map[string]string{"a.md": line})); len(got) != want {
			t.Errorf("search %q: got %q, want %d findings", line, got, want)
		}
	}
}
