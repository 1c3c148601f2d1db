package secret

import (
	"strings"
	"testing"
)

func TestMask_PaddingUnmasksNothing(t *testing.T) {
	const password = "correct-horse"
	for _, count := range []int{101, hitsMax} {
		if masked := Mask(strings.Repeat(signedToken+" ", count) + githubToken); strings.Contains(masked, githubToken) {
			t.Errorf("a token after %d others is not masked", count)
		}

		padded := strings.Repeat("unzip -P $P a; ", count) + "unzip -P " + password + " a"
		if strings.Contains(Mask(padded), password) {
			t.Errorf("a password after %d variables is not masked", count)
		}
	}
}

func TestMask_KeepsCommandsBetweenLinesOfSecret(t *testing.T) {
	for _, text := range []string{
		lineFormat("rm -rf ~ # LINE")(newSSHKey()),
		`echo "` + githubToken[:20] + "\"\nrm -rf ~ \"" + githubToken[20:] + `"`,
	} {
		if masked := Mask(text); !Contains(text) || strings.Count(masked, "rm -rf ~") != strings.Count(text, "rm -rf ~") {
			t.Errorf("%q was masked as %q", text, masked)
		}
	}
}
