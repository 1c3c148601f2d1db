package condition

import (
	"math/big"
	"regexp"
	"strings"
	"unicode"

	"github.com/bizra/bizra/pci"
)

// identityBytesMax leaves room for the longest email address.
const identityBytesMax = 256

// decimalPattern matches what a server might read as a number.
var decimalPattern = regexp.MustCompile(`^[+-]?[0-9]+(\.[0-9]*)?([eE][+-]?[0-9]{1,2})?$`)

// Identity returns the values of some arguments in a form that is equal for all spellings that a server might take for
// the same. Merging two values only makes a limit stricter, so it keeps nothing but letters and digits. It returns ""
// if an argument is missing, is named in two ways, or is neither a text nor a whole number.
// decompose is guard.Decompose.
func Identity(args pci.Value, names []string, decompose func(string) string) string {
	parts := make([]string, len(names))
	for i, name := range names {
		fields := fieldsNamed(args, name)
		if len(fields) != 1 || fields[0].Name != name {
			return ""
		}
		if parts[i] = foldValue(fields[0].Value, decompose); parts[i] == "" {
			return ""
		}
		parts[i] = name + "\x00" + parts[i]
	}
	return strings.Join(parts, "\x00")
}

func foldValue(value pci.Value, decompose func(string) string) string {
	text := value.String()
	if value.Kind() == pci.NumberKind {
		text = value.Canonical()
	} else if value.Kind() != pci.StringKind {
		return ""
	}
	if len(text) > identityBytesMax {
		return ""
	}

	// A server may round a fraction to any customer's number. A text such as "2026.001" is an ID.
	text, isWhole := foldNumber(strings.TrimSpace(decompose(text)))
	if !isWhole && value.Kind() == pci.NumberKind {
		return ""
	}

	var folded strings.Builder
	for _, r := range strings.ReplaceAll(foldCase(text), "ß", "ss") {
		switch {
		case r == 0, unicode.IsDigit(r) && r > unicode.MaxASCII:
			return "" // a server may stop at the one, and read the other as 0 to 9
		case unicode.IsLetter(r), unicode.IsDigit(r):
			folded.WriteRune(r)
		}
	}

	text, _ = foldNumber(folded.String())
	return text
}

// foldNumber returns the digits of a text that is a whole number, such as "042" or "4.2e1", and any other text as it
// is. isWhole is false only for another number.
func foldNumber(text string) (_ string, isWhole bool) {
	if !decimalPattern.MatchString(text) {
		return text, true
	}
	number, valid := new(big.Rat).SetString(text)
	if !valid || !number.IsInt() {
		return text, false
	}
	return number.Num().String(), true
}
