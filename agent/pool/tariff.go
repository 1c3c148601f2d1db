package pool

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"math"
	"net/http"

	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/governance/market"
)

// TemplateTokensMax is how many tokens a provider may add to a prompt.
const TemplateTokensMax = 2048

// Tariff says what responses cost. Both ends apply it to the same bytes, so they get the same amounts. All amounts in
// this package are in millionths of a credit. The zero value is free.
type Tariff struct {
	PayTo     string `cbor:"1,keyasint,omitempty"` // an owner
	Input     int64  `cbor:"2,keyasint,omitempty"` // for a million tokens
	Output    int64  `cbor:"3,keyasint,omitempty"` // for a million tokens
	OutputMax int64  `cbor:"4,keyasint,omitempty"` // tokens of one response
}

// NewTariff returns the tariff with prices that [models.CheckCredits] accepts. Without a payee, it is free.
func NewTariff(payTo string, creditsPerMillion []float64, outputMax int64) Tariff {
	if payTo == "" {
		return Tariff{}
	}
	return Tariff{payTo, toMicro(creditsPerMillion[0]), toMicro(creditsPerMillion[1]), outputMax}
}

func toMicro(credits float64) int64 { return int64(math.Round(credits * market.Credit)) }

// Prices returns the value of credits_per_million in models.yaml.
func (t Tariff) Prices() string {
	return fmt.Sprintf("[%s, %s]", market.FormatCredits(t.Input), market.FormatCredits(t.Output))
}

// isWithin reports whether a caller that has agreed to another tariff has also agreed to this one.
func (t Tariff) isWithin(agreed Tariff) bool {
	return t.PayTo == agreed.PayTo && t.Input <= agreed.Input && t.Output <= agreed.Output &&
		t.OutputMax <= agreed.OutputMax
}

// maxCost returns the most that the response to a request can cost.
func (t Tariff) maxCost(request *dialect.Request) int64 {
	return t.priceTokens(request, math.MaxInt64, responseBytesMax)
}

// cost returns what a response costs, or the part of it that was sent. A token has at least one byte.
func (t Tariff) cost(request *dialect.Request, events bool, sent []byte) int64 {
	if t.PayTo == "" || len(sent) == 0 {
		return 0
	}

	response := reply{Status: http.StatusOK, Events: events}.toHTTPResponse(io.NopCloser(bytes.NewReader(sent)))
	defer response.Body.Close()

	// The counts are valid also for a response that broke off.
	seen, _ := dialect.Relay(nobody{}, response, request, nil)
	return t.priceTokens(request, seen.Input+seen.Cached, min(seen.Output, int64(len(sent))))
}

// priceTokens lowers counts of tokens to what a request allows, and returns their price, rounded up.
func (t Tariff) priceTokens(request *dialect.Request, input, output int64) int64 {
	const million = 1_000_000

	input = min(input, request.InputMax(0)+TemplateTokensMax)
	output = min(output, t.OutputMax, cmp.Or(request.MaxTokens, t.OutputMax))
	if request.API == dialect.Embeddings {
		output = 0
	}
	return (max(input, 0)*t.Input + max(output, 0)*t.Output + million - 1) / million
}

// nobody receives a response that is only counted.
type nobody struct{}

func (nobody) Header() http.Header         { return http.Header{} }
func (nobody) Write(p []byte) (int, error) { return len(p), nil }
func (nobody) WriteHeader(int)             {}
