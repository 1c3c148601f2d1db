package act

import (
	"strings"

	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
)

// AddressesEverybody reports whether a message goes to everybody, not only to a team.
func AddressesEverybody(text string) bool {
	text = strings.ReplaceAll(text, `\u003e`, ">")
	return match.Contains(text, "#general", "#all", "#announce", "#company", "@everyone", "@channel", "@here",
		"!channel>", "!everyone>", "!here>")
}

// posts lists API addresses that send messages to people outside.
var posts = lexicon.Text("posts")

// PostsMessage reports whether a request to an address sends a message to people.
func PostsMessage(address string) bool {
	return match.Contains(address, strings.Fields(posts)...)
}

var amountKeys = lexicon.List("amount-keys")

// MovesMoney reports whether an operation moves money, by the words of its name and the names of its arguments.
func MovesMoney(name, arguments []string) bool {
	if len(name) == 0 || onlyInforms(name) {
		return false
	}

	given := Words(strings.Join(arguments, " "))
	noun := strings.TrimSuffix(name[len(name)-1], "s")
	switch {
	case match.Any(name, payingVerbs...),
		match.In(name[0], startingVerbs...) && match.In(noun, moneyNouns...),
		match.In("send", name...) && noun == "transaction",
		match.In("budget", given...) && match.Any(name, "campaign", "campaigns", "ad", "adset"),
		match.In("amount", given...) && match.Any(given, payeeArguments...):
		return true
	}

	// These words have other meanings too, so they count only with an amount.
	mayPay := match.In(noun, "checkout", "transaction", "order", "swap") || match.Any(name, "transfer", "send")
	return mayPay && match.Any(given, amountKeys...)
}

var (
	payingVerbs    = lexicon.List("paying-verbs")
	startingVerbs  = lexicon.List("starting-verbs")
	moneyNouns     = lexicon.List("money-nouns")
	payeeArguments = lexicon.List("payee-arguments")
)

var informingVerbs = lexicon.List("informing-verbs")

var informingNouns = lexicon.List("informing-nouns")

// onlyInforms reports whether a name begins or ends like a question, as calculate_refund and refund_policy do.
func onlyInforms(name []string) bool {
	if Parse(name[0]).Verb == "read" || match.In(name[0], informingVerbs...) {
		return true
	}
	return match.In(name[len(name)-1], informingNouns...)
}
