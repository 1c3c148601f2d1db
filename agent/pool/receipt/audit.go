package receipt

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// Verdicts of an audit.
const (
	Exact        = "exact"
	Tolerated    = "within tolerance"
	Differs      = "differs"
	NotAuditable = "not auditable"
)

// differenceMax is the most that a candidate or a position counts. No rounding explains it.
const differenceMax = 1.0

// Result is the outcome of an audit. It quotes neither prompt nor response.
type Result struct {
	wire.Audit

	Reason string `json:"reason"`
}

// Audit checks a receipt at some random positions. calibration may be nil. progress is called before each position.
//
// An error says nothing about the provider: the receipt is not signed, or the auditor cannot do its part. A receipt
// without tokens needs no Server.
func (s *Server) Audit(
	ctx context.Context, text []byte, positions int, calibration *Calibration, progress func(done, all int),
) (Result, error) {
	receipt, err := Parse(text)
	if err != nil {
		return Result{}, err
	}

	got := Result{
		Audit: wire.Audit{
			Receipt:  Digest(text),
			Provider: receipt.Provider,
			Model:    format.Truncate(receipt.Model, 256),
			Weights:  format.Truncate(receipt.Weights, 80),
		},
	}

	verdict := func(verdict, reason string) (Result, error) {
		got.Verdict = verdict
		got.Reason = reason
		return got, nil
	}

	if _, _, refusal := receipt.planSampling(); refusal != nil {
		return verdict(NotAuditable, refusal.Error())
	}
	if receipt.Weights == "" || !slices.ContainsFunc(receipt.Tokens, Token.hasCandidates) {
		return verdict(NotAuditable, "the request is auditable, but the provider omitted its weights or log "+
			"probabilities")
	}
	if receipt.Weights != s.Weights {
		return got, fmt.Errorf("the receipt specifies weights %.80q, but the auditor has %q: "+
			"run llama.cpp with the same file", receipt.Weights, s.Weights)
	}

	switch prompt, err := s.tokenizePrompt(ctx, receipt.Request); {
	case err != nil:
		return got, err
	case !slices.Equal(prompt, receipt.Prompt) && s.dated:
		return verdict(NotAuditable, "the prompt differs, but the model's template contains the date: "+
			"run the audit on the same day as the response")
	case !slices.Equal(prompt, receipt.Prompt):
		return verdict(Differs, "the prompt tokens do not match the request")
	}

	if fault, err := s.findContradiction(ctx, receipt); err != nil {
		return got, err
	} else if fault != "" {
		return verdict(Differs, fault)
	}

	got.Positions = receipt.choosePositions(positions)
	differences, err := s.comparePositions(ctx, receipt, got.Positions, progress)
	if err != nil {
		return got, err
	}

	got.Difference = mean(differences)

	// If the response claims to be whole, the token that ends it, which has no bytes, must be among the likely ones.
	if receipt.Ended {
		if top, err := s.predict(ctx, receipt.prefix(len(receipt.Tokens)), true); err != nil {
			return got, err
		} else if !slices.ContainsFunc(top, func(e entry) bool { return len(e.Bytes) == 0 }) {
			return verdict(Differs, "the model would not have ended the response at that point")
		}
	}

	if got.Difference > 0 && calibration != nil {
		got.Threshold = calibration.Threshold(len(differences))
	}
	return verdict(got.classify(receipt, s.Setup, slices.Max(differences)))
}

// classify decides by the numbers. The set-up that the provider claims changes only the explanation, so a false claim
// gains nothing. worst is the largest difference of a position.
func (got Result) classify(r *Receipt, setup string, worst float64) (verdict, reason string) {
	switch {
	case got.Difference == 0:
		verdict = Exact
		reason = "the log probabilities are bit-for-bit identical"
	case got.Threshold == 0:
		verdict = NotAuditable
		reason = "the log probabilities differ, and the auditor has no calibration for these weights"
	case got.Difference > got.Threshold || worst == differenceMax:
		return Differs, "the log probabilities do not match these weights and this prompt"
	case r.Setup == setup:
		verdict = Tolerated
		reason = "the setups appear identical, but the results differ: " +
			"either llama.cpp is running without -t 1 -ub 16 -np 1, or the prompt was modified"
	default:
		verdict = Tolerated
		reason = "the provider reports a different setup, so a small change to the prompt would go undetected"
	}

	if r.Sampling.Filtered {
		reason += "; the request sets top_p, top_k or min_p, so any of the ten most likely tokens is accepted"
	}
	return verdict, reason
}

func (t Token) hasCandidates() bool { return t.Top != [candidates]Candidate{} }

// prefix returns the prompt and the first n tokens of the response.
func (r *Receipt) prefix(n int) []int32 {
	ids := slices.Clone(r.Prompt)
	for _, t := range r.Tokens[:n] {
		ids = append(ids, t.ID)
	}
	return ids
}

// findContradiction checks all tokens against the receipt's own claims, and returns the first fault. It needs only the
// tokenizer.
func (s *Server) findContradiction(ctx context.Context, receipt *Receipt) (string, error) {
	if sampling, _, _ := receipt.planSampling(); receipt.Sampling != sampling {
		return "the seed or sampling parameters do not match the request", nil
	}

	ids := receipt.prefix(len(receipt.Tokens))[len(receipt.Prompt):]
	draw := randomDraws(receipt.Sampling.Seed)
	const loose = " \n\ufffd" // llama.cpp may trim a response, and a limit may cut its last character
	whole, err := s.detokenize(ctx, ids)
	if err != nil {
		// The server reports an unknown token like any other failure. Blame the provider only if the server can spell
		// the prompt, and then fails on the response again.
		if _, err := s.detokenize(ctx, receipt.Prompt); err != nil {
			return "", err
		}
		if whole, err = s.detokenize(ctx, ids); err != nil {
			return "the response contains tokens that are not in the model's vocabulary", ctx.Err()
		}
	}
	if strings.Trim(whole, loose) != strings.Trim(receipt.Text, loose) {
		return "the tokens do not match the response text", nil
	}

	// Bytes that never become a character could steer the model and the draws, unchecked.
	broken := strings.Contains(whole, "\ufffd")
	for i, t := range receipt.Tokens {
		u := draw()
		if t.hasCandidates() {
			if !receipt.Sampling.allows(t, u) {
				return fmt.Sprintf("token %d is inconsistent with the log probabilities and the seed", i+1), nil
			}
			continue
		}

		// llama.cpp leaves out only a token that ends inside a character.
		text, err := s.detokenize(ctx, ids[max(i-3, 0):i+1])
		if err != nil || broken || !strings.HasSuffix(text, "\ufffd") {
			return fmt.Sprintf("token %d has no log probabilities", i+1), err
		}
	}

	return "", nil
}

// allows reports whether llama.cpp chooses a token when it draws u.
func (s Sampling) allows(t Token, u float64) bool {
	const rounding = 1e-4
	at := slices.IndexFunc(t.Top[:], func(c Candidate) bool { return c.ID == t.ID })
	var before, through, all float64
	for i, c := range t.Top {
		descending := c.Logprob <= t.Top[max(i-1, 0)].Logprob // false for NaN
		repeated := slices.ContainsFunc(t.Top[:i], func(d Candidate) bool { return d.ID == c.ID })
		if !descending || repeated {
			return false
		}
		weight := math.Exp(float64(c.Logprob-t.Top[0].Logprob) / s.Temperature)
		all += weight
		if i == at {
			before = all - weight
			through = all
		}
	}

	if at < 0 || s.Temperature == 0 {
		return at >= 0 && t.Top[at].Logprob == t.Top[0].Logprob
	}
	drawn := before/all-rounding <= u && u <= through/all+rounding
	return s.Filtered || drawn
}

// randomDraws returns llama.cpp's random numbers: std::uniform_real_distribution<double> over std::mt19937.
func randomDraws(seed uint32) func() float64 {
	x := []uint32{seed}
	for i := range uint32(623) {
		x = append(x, 1812433253*(x[i]^x[i]>>30)+i+1)
	}

	word := func() float64 {
		y := x[0]&0x80000000 | x[1]&0x7fffffff
		y = x[397] ^ y>>1 ^ y&1*0x9908b0df
		x = append(x[1:], y)
		y ^= y >> 11
		y ^= y << 7 & 0x9d2c5680
		y ^= y << 15 & 0xefc60000
		return float64(y ^ y>>18)
	}

	return func() float64 { return (word() + word()*0x1p32) / 0x1p64 }
}

// choosePositions returns n random positions, which the provider cannot foresee. They rise, so that the server's cache
// computes each token once.
func (r *Receipt) choosePositions(n int) []int {
	//nolint:gosec // this generator is ChaCha8, with a seed from the system
	all := slices.DeleteFunc(rand.Perm(len(r.Tokens)), func(i int) bool { return !r.Tokens[i].hasCandidates() })
	return slices.Sorted(slices.Values(all[:min(max(n, 1), len(all))]))
}

// comparePositions returns the differences at some positions. It compares the claims both by token and by rank, because
// a list without the likeliest token can have true numbers for all others. The chosen token's difference is not lost in
// the mean: otherwise one false candidate in each list would allow any text.
func (s *Server) comparePositions(
	ctx context.Context, r *Receipt, positions []int, progress func(done, all int),
) (differences []float64, err error) {
	for done, at := range positions {
		progress(done, len(positions))
		top, err := s.predict(ctx, r.prefix(at), true)
		if err != nil {
			return nil, err
		}

		var sum, least float64
		for rank, c := range r.Tokens[at].Top {
			difference := differenceMax
			if i := slices.IndexFunc(top, func(e entry) bool { return e.ID == c.ID }); i >= 0 {
				byToken := math.Abs(float64(c.Logprob - top[i].Logprob))
				byRank := math.Abs(float64(c.Logprob - top[rank].Logprob))
				difference = max(byToken, byRank)
			}
			sum += min(difference, differenceMax)
			if c.ID == r.Tokens[at].ID && difference >= differenceMax {
				least = differenceMax
			}
		}

		differences = append(differences, max(sum/candidates, least))
	}
	return differences, nil
}

func mean(values []float64) (m float64) {
	for _, v := range values {
		m += v / float64(len(values))
	}
	return m
}
