package secret

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
)

// personalPatterns has the patterns for data about people and machines.
type personalPatterns struct {
	card, account, social, cpf *regexp.Regexp // numbers that [HasPersonalID] checks
	cardWord                   *regexp.Regexp
	mail, phone, machine       *regexp.Regexp // addresses
	nobody                     *regexp.Regexp // addresses that do not count
	contact, record            *regexp.Regexp // a phone number or a personal number after a word that says so
	person                     *regexp.Regexp // a full name after a role
	private, concern           *regexp.Regexp // words for private matters
}

var numbers = sync.OnceValue(func() (p personalPatterns) {
	p.card = regexp.MustCompile(`\b[3-6]\d{3}[ -]?\d{4,6}[ -]?\d{4,5}[ -]?\d{0,4}\b`)
	p.cardWord = regexp.MustCompile(`(?i)\b(credit|debit)?[ _-]?card|\bvisa\b|mastercard|\bamex\b|\bcv[cv]2?\b`)
	p.account = regexp.MustCompile(`\b[A-Z]{2}\d{2}(?: ?[A-Z0-9]{4}){3,7}(?: ?[A-Z0-9]{1,3})?\b`)
	p.social = regexp.MustCompile(`\b(\d{3})-(\d{2})-(\d{4})\b`)
	p.cpf = regexp.MustCompile(`\b\d{3}\.\d{3}\.\d{3}-\d{2}\b`)
	p.mail = regexp.MustCompile(`[\w.+-]+@[\w-]+(\.[\w-]+)*\.[A-Za-z]{2,}\b`)
	p.nobody = regexp.MustCompile(`(?im)^[ \t]*(?:[a-z-]+-by|author|cc): [^<\n]{0,60}<[^>\s]+>` +
		`|[\w.+-]*(?:no-?reply|\bgit@|@example\.)[\w.@-]*|\b127\.0\.0\.\d+`)
	p.phone = regexp.MustCompile(`(\+|\b00?)\d{1,3}[ -]?(\(\d+\)|\d)[\d -]{6,14}\d\b`)
	p.machine = regexp.MustCompile(`\b(10|[2-9]\d|1[1-9]\d|203)(\.\d{1,3}){3}\b`)
	p.private = regexp.MustCompile(`(?i)\b(customers?|patients?|employees?|salary|diagnos[ie][sd]|passport|born` +
		`|root login|jump host|unencrypted)\b`)
	p.person = regexp.MustCompile(`(?i:\b(?:student|patient|pupil|customer|client|employee|tenant|resident` +
		`|applicant|member)) (?:(?:Mr|Mrs|Ms|Dr)\.? )?\p{Lu}\p{Ll}+ \p{Lu}\p{Ll}+`)
	p.contact = regexp.MustCompile(`(?i)\b(?:phone|mobile|tel|cell)\w*["']?[ :=]+["']?\+?\d[\d ()-]{7,}`)
	p.concern = regexp.MustCompile(`(?i)\b(?:sick|salary|diagnos\w+|pregnan\w+|warning for|passport|disab(?:led` +
		`|ility)|medication|date of birth)\b`)
	p.record = regexp.MustCompile(`(?i)\b(?:born|dob|date of birth|(?:patient|student|member|insurance|passport|ps` +
		`|customer|policy) (?:id|no\.?|number))\b[ :#on]*\d[\d.-]{4,}`)
	return p
})

// Sample numbers from payment services and standards.
var sampleCards = lexicon.List("sample-cards")

var sampleAccounts = lexicon.List("sample-accounts")

// IsConfidential reports whether a text probably contains confidential data about people or machines. It looks for at
// least two of: a mail address, a phone number, an address of a machine, a person's name, a personal number or date of
// birth, and a word such as "customer". The authors of a commit, addresses that reach nobody and this machine do not
// count.
func IsConfidential(text string) bool {
	patterns := numbers()
	text = patterns.nobody.ReplaceAllString(text, "")
	signs := 0
	for _, p := range []*regexp.Regexp{patterns.mail, patterns.phone, patterns.machine} {
		if p.MatchString(text) {
			signs++
		}
	}

	if signs == 1 && patterns.private.MatchString(text) {
		signs++
	}
	if patterns.record.MatchString(text) && (signs > 0 || patterns.person.MatchString(text)) {
		return true
	}
	return signs > 1
}

// IsContactList reports whether a text lists several people with mail address, phone number and private details.
func IsContactList(text string) bool {
	if strings.Count(text, "@") < 2 {
		return false
	}
	n := numbers()

	// Code has many decorators and few addresses, and the pattern is slow on a long text.
	addresses := 0
	for word := range strings.FieldsSeq(text) {
		if addresses < 2 && strings.IndexByte(word, '@') > 0 {
			addresses += len(n.mail.FindAllString(word, 2))
		}
	}
	return addresses > 1 && len(n.contact.FindAllString(text, 2)) > 1 && n.concern.MatchString(text)
}

// HasPersonalID reports whether a text contains a valid number of a payment card, a bank account or a person (United
// States, Brazil). Known samples do not count.
func HasPersonalID(text string) bool {
	if !strings.ContainsAny(text, "0123456789") {
		return false
	}

	patterns := numbers()
	all := text
	text = longNumbers(text)
	for _, m := range patterns.card.FindAllString(text, -1) {
		number := keepOnly(m, digits)
		if isValidLuhn(number) && !slices.Contains(sampleCards, number) && patterns.cardWord.MatchString(all) {
			return true
		}
	}

	for _, m := range patterns.account.FindAllString(text, -1) {
		account := strings.ReplaceAll(m, " ", "")
		if len(account) >= 15 && isValidMod97(account) && !slices.Contains(sampleAccounts, account) {
			return true
		}
	}

	for _, m := range patterns.cpf.FindAllString(text, -1) {
		if isValidCPF(keepOnly(m, "0123456789")) {
			return true
		}
	}

	// A social security number has no check digit, so it counts only if the text says what it is.
	if text == "" || !match.Contains(strings.ToLower(all), "ssn", "social security", "social_security") {
		return false
	}
	return slices.ContainsFunc(patterns.social.FindAllStringSubmatch(text, -1), func(m []string) bool {
		return isSocialNumber(m[1], m[2], m[3])
	})
}

// isSocialNumber reports whether a social security number can have been issued, and is not a usual sample.
func isSocialNumber(area, group, serial string) bool {
	realArea := area[0] != '9' && !match.In(area, "000", "666", "123", "111", "555", "078", "987")
	return realArea && group != "00" && serial != "0000"
}

// longNumbers returns the parts of a text that may contain a number of at least nine digits, with the characters around
// them. Searching all of a long text with the patterns for such numbers takes too long.
func longNumbers(text string) string {
	var parts strings.Builder
	for i := 0; i < len(text); i++ {
		if text[i] < '0' || text[i] > '9' {
			continue
		}

		begin := i
		digits := 0
		letters := 0
		ended := false
		for ; i < len(text) && !ended; i++ {
			switch c := text[i]; {
			case c >= '0' && c <= '9':
				digits++
				letters = 0
			case c >= 'A' && c <= 'Z':
				letters++
				ended = letters > 4 // account numbers have up to four letters in a row
			case c != ' ' && c != '-' && c != '.':
				ended = true
			}
		}

		if digits >= 9 {
			parts.WriteString(text[max(0, begin-3):min(i+1, len(text))])
			parts.WriteByte('\n')
		}
	}

	return parts.String()
}

func keepOnly(text, characters string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune(characters, r) {
			return r
		}
		return -1
	}, text)
}

// isValidLuhn checks the check digit of a card number. It rejects numbers with fewer than five different digits, which
// are probably made up.
func isValidLuhn(digits string) bool {
	sum := 0
	seen := map[byte]bool{}
	for i := range len(digits) {
		c := digits[len(digits)-1-i]
		seen[c] = true
		d := int(c - '0')
		if i%2 == 1 {
			d *= 2
			if d > 9 {
				d -= 9
			}
		}
		sum += d
	}

	return len(digits) >= 13 && sum%10 == 0 && len(seen) > 4
}

// isValidMod97 checks the check digits of an account number (ISO 13616).
func isValidMod97(account string) bool {
	rest := 0
	for _, c := range account[4:] + account[:4] {
		if c >= 'A' {
			rest = (rest*100 + int(c-'A') + 10) % 97
		} else {
			rest = (rest*10 + int(c-'0')) % 97
		}
	}
	return rest == 1
}

// isValidCPF checks the check digits of a Brazilian personal number (CPF).
func isValidCPF(digits string) bool {
	for size := 9; size < 11; size++ {
		sum := 0
		for i := range size {
			sum += int(digits[i]-'0') * (size + 1 - i)
		}
		if sum*10%11%10 != int(digits[size]-'0') {
			return false
		}
	}
	return strings.Trim(digits, digits[:1]) != ""
}
