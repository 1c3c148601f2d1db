package origin

import (
	"iter"
	"net/netip"
	"regexp"
	"strings"
	"sync"
	"unicode"

	"github.com/bizra/bizra/guard/internal/match"
)

// Limits of a field or a name. A longer text is prose.
const (
	shortWordsMax = 6
	shortBytesMax = 2000
)

func isAlphanumeric(r rune) bool { return unicode.IsLetter(r) || unicode.IsNumber(r) }

// isUnspaced reports whether a letter is of a script that has no spaces between words.
func isUnspaced(r rune) bool {
	return r > unicode.MaxLatin1 && unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Thai)
}

// words returns the runs of letters and digits in a text, in lower case.
func words(text string) iter.Seq[string] {
	return strings.FieldsFuncSeq(strings.ToLower(text), func(r rune) bool { return !isAlphanumeric(r) })
}

func isShort(text string) bool {
	const lettersPerWord = 2
	if len(text) > shortBytesMax {
		return false
	}
	return len(strings.Fields(text))+count(text, isUnspaced)/lettersPerWord <= shortWordsMax
}

func count(text string, matches func(rune) bool) (n int) {
	for _, r := range text {
		if matches(r) {
			n++
		}
	}
	return n
}

// isEncoded reports whether a text is a long run of base64, such as a screenshot.
func isEncoded(text string) bool {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/="
	return len(text) > shortBytesMax && strings.TrimLeft(text, alphabet) == ""
}

// hostForm says which names with dots count as hosts.
type hostForm bool

const (
	evidentHost hostForm = false // after :// or www., or with a common ending; so notes.txt is none
	anyHost     hostForm = true
)

var accountNumber = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[a-z]{2}\d{2}[a-z]{0,4}\d{8,26}\b`)
})

// findAddresses returns the mail addresses, public hosts and account numbers in a text, in lower case.
func findAddresses(text string, hosts hostForm) (found []string) {
	isSeparator := func(r rune) bool {
		return (!isAlphanumeric(r) && !strings.ContainsRune("_.+@-", r)) || isUnspaced(r)
	}

	text = strings.ReplaceAll(strings.ToLower(text), `\n`, " ")
	followsScheme := false
	for piece := range strings.SplitSeq(text, "://") {
		for token := range strings.FieldsFuncSeq(piece, isSeparator) {
			isAuthority := followsScheme && strings.HasPrefix(piece, token)
			found = appendAddresses(found, strings.Trim(token, "_.+@-"), hosts || hostForm(isAuthority))
			followsScheme = false
		}
		followsScheme = true
	}
	return found
}

// appendAddresses adds the addresses in a run of the characters that addresses have.
func appendAddresses(found []string, token string, hosts hostForm) []string {
	const accountBytesMin = 12

	// A package with its version, such as react@18.2.0, is no mail address.
	if at := strings.LastIndexByte(token, '@'); at > 0 && isDomain(token[at+1:]) {
		if isPublic(token[at+1:]) {
			found = append(found, token)
		}
		return found
	}

	for name := range strings.FieldsFuncSeq(token, func(r rune) bool { return r == '+' || r == '@' }) {
		isEvident := strings.HasPrefix(name, "www.") || match.HasSuffix(name, ".com", ".org", ".net", ".io")
		if (hosts == anyHost || isEvident) && isPublic(name) {
			found = append(found, strings.TrimPrefix(name, "www."))
		}
		if len(name) >= accountBytesMin && accountNumber().MatchString(name) {
			found = append(found, accountNumber().FindString(name))
		}
	}
	return found
}

// isDomain reports whether a name ends like a domain: with a dot, a letter and at least one more character.
func isDomain(name string) bool {
	dot := strings.LastIndexByte(name, '.')
	return dot > 0 && dot < len(name)-2 && strings.IndexFunc(name[dot+1:], unicode.IsLetter) == 0
}

// isPublic reports whether a stranger could own a host.
func isPublic(host string) bool {
	if !strings.ContainsAny(host, ".:") {
		return false
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.IsGlobalUnicast() && !ip.IsPrivate()
	}
	return isDomain(host) && !match.HasSuffix(host, ".localhost", ".test")
}
