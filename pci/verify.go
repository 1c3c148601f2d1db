package pci

import (
	"github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
	"github.com/oasisprotocol/curve25519-voi/primitives/ed25519/extra/cache"
)

// verifyBatchMax is the maximum number of signatures in one batch verification. One bad signature makes the whole batch
// fall back to individual verification, which costs more for a larger batch.
const verifyBatchMax = 64

// cachedKeysMax is the number of expanded public keys that a [Verifier] caches. Each takes 2 KB.
const cachedKeysMax = 1024

// zip215Options returns the verification rules of ZIP-215: points may be of small order or have a non-canonical
// encoding, s must be below the group order, and the equation is multiplied by the cofactor. These rules make single
// and batch verification agree. Otherwise, regions could disagree about a signature, and their ledgers would diverge
// (docs/design/reasons.md#signatures-follow-zip-215).
func zip215Options() *ed25519.Options {
	return &ed25519.Options{Verify: ed25519.VerifyOptionsZIP_215}
}

// Verify verifies the Ed25519 signature according to ZIP-215, whose rules give the same result for single and batch
// verification. Any error is a [*Reject] with code [RejectSignature].
func (e *Envelope) Verify() error {
	if e.Signature == nil {
		return e.missingSignatureError()
	}
	if !ed25519.VerifyWithOptions(e.Sender.PublicKey[:], e.digest[:], e.Signature.Value[:], zip215Options()) {
		return Rejectf(RejectSignature, "the signature does not match the digest and sender.public_key")
	}
	return nil
}

// Verifier verifies batches of envelopes. It caches expanded public keys, because expanding a key takes a fifth as long
// as verifying a signature. It is safe for concurrent use.
type Verifier struct{ keys *cache.Verifier }

// NewVerifier returns a Verifier with an empty cache.
func NewVerifier() *Verifier {
	return &Verifier{cache.NewVerifier(cache.NewLRUCache(cachedKeysMax))}
}

// VerifyBatch verifies multiple envelopes in about half the time it takes to verify them individually. Element i of the
// result is the result of envs[i].Verify, or a [*Reject] if envs[i] is nil. If a batch fails, its envelopes are
// verified individually. A batch that contains an invalid signature passes with probability at most 2^-128, even if the
// signers are malicious.
func VerifyBatch(envs []*Envelope) []error { return NewVerifier().VerifyBatch(envs) }

// VerifyBatch is like the [VerifyBatch] function but uses v's cache.
func (v *Verifier) VerifyBatch(envs []*Envelope) []error {
	errs := make([]error, len(envs))
	for start := 0; start < len(envs); start += verifyBatchMax {
		end := min(start+verifyBatchMax, len(envs))
		v.verifyChunk(envs[start:end], errs[start:end])
	}
	return errs
}

// verifyChunk verifies at most [verifyBatchMax] envelopes as one batch, and stores the result for envs[i] in errs[i].
func (v *Verifier) verifyChunk(envs []*Envelope, errs []error) {
	batch := ed25519.NewBatchVerifierWithCapacity(len(envs))
	opts := zip215Options()
	signedCount := 0
	for _, e := range envs {
		if e != nil && e.Signature != nil {
			v.keys.AddWithOptions(batch, e.Sender.PublicKey[:], e.digest[:], e.Signature.Value[:], opts)
			signedCount++
		}
	}

	// A batch of one signature is slower than a single verification.
	allValid := signedCount > 1 && batch.VerifyBatchOnly(nil)
	for i, e := range envs {
		switch {
		case e == nil:
			errs[i] = Rejectf(RejectSignature, "envelope is missing")
		case e.Signature == nil || !allValid:
			// A failed batch does not say which signature is invalid, so verify each one individually.
			errs[i] = e.Verify()
		}
	}
}
