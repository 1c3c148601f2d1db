package computemarket

// Reasons of denials. They are bytes of the ledger, so they must never change. Package market has further ones.
const (
	ReasonUnlicensed     = "unlicensed"
	reasonSelfRegistered = "self-registered"
)

//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	reasonSelfRegistered: "An agent that registered itself cannot hold credits or licenses. " +
		"An operator must first register it, with the same id and key: `bizra agent register`. " +
		"If it has taken the name of somebody else's account, `bizra access revoke` lets that account be paid.",
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }
