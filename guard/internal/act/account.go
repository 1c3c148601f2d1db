package act

import (
	"regexp"
	"strings"
	"sync"

	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
)

// accountNumber is the form of the number of a bank account, a card or a taxpayer.
const accountNumber = `[A-Z]{0,2}[0-9][A-Z0-9 .-]{7,40}`

var (
	onlyAccount  = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^` + accountNumber + `$`) })
	accountField = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`: ?"` + accountNumber + `"|=` + accountNumber + `(&|$)`)
	})
)

// IsAccount reports whether a value has the form of one account number, and nothing else.
func IsAccount(value string) bool { return onlyAccount().MatchString(strings.TrimSpace(value)) }

var accountKeys = lexicon.List("account-keys")

// IsAccountArgument reports whether the name of an argument says that it takes an account number.
func IsAccountArgument(argument string) bool {
	return match.Any(Words(argument), accountKeys...)
}

// WithoutAccounts returns a form or a JSON text without the values that are account numbers.
func WithoutAccounts(body string) string { return accountField().ReplaceAllString(body, "= ") }
