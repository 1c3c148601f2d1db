package secret

import (
	"crypto/sha256"
	"fmt"
	"os"
	"regexp"
	"testing"
)

// TestGitleaksRulesEqualUpstream fails if the copy was edited, or if the pinned version changed without it.
func TestGitleaksRulesEqualUpstream(t *testing.T) {
	read := func(name string) []byte {
		t.Helper()
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return content
	}

	pinned := regexp.MustCompile(`update-gitleaks\.sh (v\S+)`).FindSubmatch(read("gitleaks.go"))
	if pinned == nil {
		t.Fatal("gitleaks.go pins no version of gitleaks")
	}

	got := fmt.Sprintf("github.com/zricethezav/gitleaks/v8@%s\n%x  config/gitleaks.toml\n%x  LICENSE\n",
		pinned[1], sha256.Sum256([]byte(gitleaksConfig)), sha256.Sum256(read("gitleaks/LICENSE")))
	if want := string(read("gitleaks/upstream.sum")); got != want {
		t.Errorf("the copy is\n%s\nbut upstream is\n%s\nrun `go generate ./guard/secret`", got, want)
	}
}
