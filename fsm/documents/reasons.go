package documents

// Denial reasons. They are part of the ledger, so they must never change.
const (
	reasonNeedsQuorum     = "needs-quorum"
	reasonOneRegion       = "one-region"
	reasonVersionNotNext  = "version-not-next"
	reasonOtherGeneration = "generation-differs"

	ReasonRecovered = "region-recovered" // of a denial without an entry; the same proof may be sent again
)

//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	reasonNeedsQuorum: "In a multi-region federation, a quorum of regions must approve the next federation document. " +
		"Approve it with `bizra federation approve`.",
	reasonOneRegion: "A single-region federation does not require approvals. " +
		"Adopt the federation document with federation.adopt.",
	reasonVersionNotNext: "data.version must be one higher than the version of the active federation document. " +
		"See GET /v1/federation.",
	reasonOtherGeneration: "data.generation does not match the region's latest recovery. See GET /v1/status.",
	ReasonRecovered: "The region was recovered and serves only operators until an operator runs `bizra region " +
		"reopen`. Resend the proof later.",
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }
