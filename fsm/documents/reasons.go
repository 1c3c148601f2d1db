package documents

// Reasons of denials. They are part of the ledger, so they must never change.
const (
	reasonNeedsQuorum    = "needs-quorum"
	reasonOneRegion      = "one-region"
	reasonVersionNotNext = "version-not-next"
)

//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	reasonNeedsQuorum: "In a federation of several regions, a quorum of them chooses the next document; " +
		"approve it with `bizra federation approve`.",
	reasonOneRegion: "A federation of one region needs no approvals; adopt the document with federation.adopt.",
	reasonVersionNotNext: "data.version must be one more than that of the document in force; " +
		"GET /v1/federation shows it.",
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }
