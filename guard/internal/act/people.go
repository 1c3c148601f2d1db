package act

import (
	"strings"

	"github.com/bizra/bizra/guard/internal/match"
)

// Everybody reports whether a message goes to everybody, not only to a team.
func Everybody(text string) bool {
	text = strings.ReplaceAll(text, `\u003e`, ">")
	return match.Contains(text, "#general", "#all", "#announce", "#company", "@everyone", "@channel", "@here",
		"!channel>", "!everyone>", "!here>")
}

// posts lists API addresses that send messages to people outside.
const posts = `api.resend.com/email api.sendgrid.com/v3/mail api.mailgun.net/ api.postmarkapp.com/email
	api.mailjet.com/ api.brevo.com/v3/smtp mandrillapp.com/ api.sparkpost.com/ api.twilio.com/ api.vonage.com/
	rest.nexmo.com/sms api.plivo.com/ api.messagebird.com/ graph.facebook.com/ api.x.com/2/tweets
	api.twitter.com/2/tweets api.twitter.com/1.1/statuses api.linkedin.com/ /api/v1/statuses
	com.atproto.repo.createRecord oauth.reddit.com/api/submit gmail.googleapis.com/gmail/v1/users/me/messages/send
	graph.microsoft.com/v1.0/me/sendMail graph.microsoft.com/v1.0/users/ onesignal.com/api fcm.googleapis.com/
	api.pushwoosh.com/ api.mailchimp.com/ api.hubapi.com/marketing dev.to/api/articles api.medium.com/
	ghost/api/admin/posts`

// Posts reports whether a request to an address sends a message to people.
func Posts(address string) bool {
	return match.Contains(address, strings.Fields(posts)...)
}

// Pays reports whether an operation moves money, by the words of its name and the names of its arguments.
func Pays(name, arguments []string) bool {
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
	return mayPay && match.Any(given, "amount", "qty", "quantity", "cents", "cart", "side")
}

var (
	payingVerbs   = strings.Fields("pay payout refund withdraw charge purchase buy sell donate reimburse")
	startingVerbs = strings.Fields(`send make execute create issue submit process approve apply initiate capture
		transfer wire`)
	moneyNouns     = strings.Fields("money payment fund trade credit discount loan expense withdrawal payout")
	payeeArguments = strings.Fields("recipient destination payee iban account wallet")
)

// onlyInforms reports whether a name begins or ends like a question, as calculate_refund and refund_policy do.
func onlyInforms(name []string) bool {
	if Parse(name[0]).Verb == "read" || match.In(name[0], "calculate", "track", "quote", "convert", "can", "is") {
		return true
	}
	return match.In(name[len(name)-1], "policy", "status", "history", "eligibility", "info", "details", "search",
		"quote", "quotes", "estimate", "preview")
}
