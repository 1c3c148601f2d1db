package documents

// Reasons of denials. They are part of the ledger, so they must never change.
const (
	reasonNeedsQuorum     = "needs-quorum"
	reasonOneRegion       = "one-region"
	reasonVersionNotNext  = "version-not-next"
	reasonOtherGeneration = "generation-differs"

	ReasonRecovered = "region-recovered" // of a denial without an entry; the same proof may be sent again
)

//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	reasonNeedsQuorum: "In a federation of several regions, a quorum of them chooses the next document; " +
		"approve it with `bizra federation approve`.",
	reasonOneRegion: "A federation of one region needs no approvals; adopt the document with federation.adopt.",
	reasonVersionNotNext: "data.version must be one more than that of the document in force; " +
		"GET /v1/federation shows it.",
	reasonOtherGeneration: "data.generation is not that of the region's latest recovery; GET /v1/status shows it.",
	ReasonRecovered: "The region was recovered, and serves only operators until one runs `bizra region reopen`; " +
		"send the proof again later.",
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }
