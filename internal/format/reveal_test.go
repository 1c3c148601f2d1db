package format_test

import (
	"testing"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/test/kit/check"
)

func TestReveal_MarksOnlyWhatCouldMislead(t *testing.T) {
	mark := func(rune) string { return "!" }
	for _, ordinary := range []string{
		"Jos\u00e9 Mu\u0308ller", "\u5c71\u7530\u3000\u592a\u90ce", "\u0645\u06cc\u200c\u062e\u0648\u0627\u0647\u0645",
		"\U0001f469\U0001f3fd\u200d\U0001f4bb", "\u2764\ufe0f\u200d\U0001f525", "1\ufe0f\u20e3", "\u0915\u094d\u200d\u0937",
	} {
		check.Equal(t, format.Reveal(ordinary, mark), ordinary)
	}

	for text, want := range map[string]string{
		"Ann Lee\u034f\ufe0f\U000e0100":   "Ann Lee!!!",
		"\u0645\u200d\u062d\u200d\u0645":  "\u0645!\u062d!\u0645",
		"\u062f\u200c\u0645":              "\u062f!\u0645",
		"\u0915\u200d\u0937":              "\u0915!\u0937",
		"a\u200db\u200cc\u200bd":          "a!b!c!d",
		"\u2764\ufe0f\ufe0f":              "\u2764\ufe0f!",
		"\u0645\u200c\u200c\u0645":        "\u0645!!\u0645",
		"9\u202e00\u00a0\u3164\u2800":     "9!00!!!",
		"a\n\t\x1b\xff":                   "a!!!!",
		"e\u0301\u0301\u0301\u0301\u0301": "e\u0301\u0301\u0301\u0301!",
	} {
		check.Equal(t, format.Reveal(text, mark), want)
	}
}
