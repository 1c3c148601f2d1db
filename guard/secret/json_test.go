package secret

import (
	"encoding/base64"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestKindInJSON(t *testing.T) {
	noise := make([]byte, 2<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	image, reasoning := base64.StdEncoding.EncodeToString(noise), base64.URLEncoding.EncodeToString(noise)
	image = image[:4000] + "/AIza" + image[4005:] // as in some images of this size
	if !Contains(image) || !Contains(reasoning) {
		t.Fatal("the random data has no match, so the test shows nothing")
	}

	const password = `password = "dWrTShTdYM4o4t"`
	for name, c := range map[string]struct{ text, want string }{
		"plain":                 {wrapInJSON("use " + githubToken), "GitHub token"},
		"on a new line":         {wrapInJSON("token\n" + githubToken), "GitHub token"},
		"after a tab":           {wrapInJSON("1\t" + githubToken), "GitHub token"},
		"in JSON in JSON":       {wrapInJSON(wrapInJSON(wrapInJSON("token\n" + githubToken))), "GitHub token"},
		"with escaped letters":  {`"\u0067hp\u005f` + githubToken[4:] + `"`, "GitHub token"},
		"after an escaped sign": {wrapInJSON("<b>" + githubToken), "GitHub token"},
		"in escaped quotes":     {wrapInJSON(wrapInJSON(password)), "secret value"},
		"with escaped slashes":  {`"postgres:\/\/app:dWrTShTdYM4o4t@db.shop.com"`, "password"},
		"in a path":             {wrapInJSON("https://shop.com/hooks/" + githubToken), "GitHub token"},
		"after many blobs": {
			wrapInJSON(strings.Repeat(image[:200]+"/AIza"+image[:40]+" ", 300) + githubToken), "GitHub token",
		},
		"an image":               {wrapInJSON("data:image/png;base64," + image), ""},
		"encrypted reasoning":    {wrapInJSON(reasoning), ""},
		"code and an address":    {wrapInJSON("password = os.environ[\"PASSWORD\"] # ask ada@shop.com\n"), ""},
		"an escape that was cut": {`"\u00`, ""},
	} {
		if got := KindInJSON([]byte(c.text)); got != c.want {
			t.Errorf("%s: found %q, want %q", name, got, c.want)
		}
	}
}

// FuzzKindInJSON checks that no text before a credential hides it.
func FuzzKindInJSON(f *testing.F) {
	f.Add(`{"a":"\\\u12\n`)
	f.Add("00000000: 6768  gh\n0000020   a  \\n 303\n0000040 6867\n" + strings.Repeat("YWJj", 16) + "\nYQ==")
	f.Fuzz(func(t *testing.T, before string) {
		if KindInJSON([]byte(before+"     "+githubToken)) == "" {
			t.Errorf("no credential found after %q", before)
		}
	})
}
