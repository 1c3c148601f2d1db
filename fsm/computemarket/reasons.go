package computemarket

// Denial reasons. They are part of the ledger, so they must never change. Package market has more.
const (
	ReasonUnlicensed     = "unlicensed"
	reasonSelfRegistered = "self-registered"
)

//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	reasonSelfRegistered: "A self-registered agent cannot hold credits or licenses. An operator must first register " +
		"it with the same ID and key, using `bizra access register`. If it has taken the name of someone else's " +
		"account, revoke it with `bizra access revoke` so that the account can receive payments.",
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }
