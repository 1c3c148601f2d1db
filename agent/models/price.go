package models

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/bizra/bizra/agent/models/dialect"
)

// What Anthropic charges applies where models.yaml has no price.
const (
	cacheWriteFactor     = 1.25 // of the price of input
	cacheWriteHourFactor = 2
	searchDefault        = 10 // US dollars for a thousand
)

// Price is what a million tokens cost, in US dollars.
type Price struct {
	Input  float64 `json:"input"`
	Cached float64 `json:"cached"` // input that the backend read from its cache; 0 means the price of Input
	Output float64 `json:"output"`
	SpecialPrices
}

// SpecialPrices are the optional prices of a model, in US dollars for a million tokens. 0 means that one is not set.
type SpecialPrices struct {
	CacheWrite     float64 `json:"cache_write,omitempty" yaml:"cache_write"`
	CacheWriteHour float64 `json:"cache_write_1h,omitempty" yaml:"cache_write_1h"`
	AudioInput     float64 `json:"audio_input,omitempty" yaml:"audio_input"`
	AudioOutput    float64 `json:"audio_output,omitempty" yaml:"audio_output"`
	Search         float64 `json:"search,omitempty" yaml:"search"` // for a thousand searches of the web

	// LongInput and LongOutput apply to the whole call if its input has more than LongAbove tokens.
	LongAbove  int64   `json:"long_above,omitempty" yaml:"long_above"`
	LongInput  float64 `json:"long_input,omitempty" yaml:"long_input"`
	LongOutput float64 `json:"long_output,omitempty" yaml:"long_output"`
}

// Cost returns the cost of a call in millionths of a US dollar, rounded up. input excludes the cached tokens. exact is
// false if a price is missing, or the backend states a higher cost. A nil price gives 0.
func (p *Price) Cost(input, cached, output int64, extras dialect.Extras) (cost int64, exact bool) {
	if p == nil || *p == (Price{}) {
		return 0, true
	}

	inputCost := float64(cached)*cmp.Or(p.Cached, p.Input) + costOfShares(input, p.Input,
		share{extras.AudioInput, cmp.Or(p.AudioInput, p.Input)},
		share{extras.CacheWritesHour, cmp.Or(p.CacheWriteHour, cacheWriteHourFactor*p.Input)},
		share{extras.CacheWrites, cmp.Or(p.CacheWrite, cacheWriteFactor*p.Input)})
	outputCost := costOfShares(output, p.Output, share{extras.AudioOutput, cmp.Or(p.AudioOutput, p.Output)})
	if p.LongAbove > 0 && input+cached > p.LongAbove {
		inputCost *= p.LongInput / p.Input
		outputCost *= p.LongOutput / p.Output
	}
	searchCost := float64(extras.Searches) * cmp.Or(p.Search, searchDefault) * 1000

	const roundingError, costMax = 1e-6, 1 << 40 // a proof must hold costs and their sums
	cost = int64(min(max(math.Ceil(inputCost+outputCost+searchCost-roundingError), 0), costMax))
	return max(cost, extras.Billed), p.covers(extras) && extras.Billed <= cost
}

// covers reports whether all extras have a price.
func (p *Price) covers(extras dialect.Extras) bool {
	lacksAudio := (extras.AudioInput > 0 && p.AudioInput == 0) || (extras.AudioOutput > 0 && p.AudioOutput == 0)
	lacksSearch := extras.Searches > 0 && p.Search == 0
	return !lacksAudio && !lacksSearch && !extras.Unpriced
}

// share is a number of tokens with a price of their own.
type share struct {
	tokens int64
	price  float64
}

// costOfShares charges each token once: for the first share that has room, or else at the plain price.
func costOfShares(tokens int64, plain float64, shares ...share) (cost float64) {
	for _, s := range shares {
		taken := min(s.tokens, tokens)
		tokens -= taken
		cost += float64(taken) * s.price
	}
	return cost + float64(tokens)*plain
}

// price returns nil if the file has none for the model.
func (m Model) price() *Price {
	if m.Input == nil || m.Output == nil {
		return nil
	}
	return &Price{*m.Input, *cmp.Or(m.Cached, m.Input), *m.Output, m.SpecialPrices}
}

func (m Model) checkPrice() (fault string) {
	p := m.price()
	if p == nil {
		if cmp.Or(m.Input, m.Cached, m.Output) != nil || m.SpecialPrices != (SpecialPrices{}) {
			return "a price requires both input and output"
		}
		return ""
	}

	prices := []float64{
		p.Input, p.Cached, p.Output, p.CacheWrite, p.CacheWriteHour, p.AudioInput, p.AudioOutput, p.Search,
		p.LongInput, p.LongOutput,
	}
	if inRange := slices.Min(prices) >= 0 && slices.Max(prices) <= dollarsMax; !inRange {
		return fmt.Sprintf("a price must be between 0 and %d US dollars per million tokens", dollarsMax)
	}

	hasLong := p.LongAbove != 0 || p.LongInput != 0 || p.LongOutput != 0
	raisesPrices := min(p.Input, p.Output) > 0 && p.LongInput >= p.Input && p.LongOutput >= p.Output
	if hasLong && (p.LongAbove <= 0 || !raisesPrices) {
		return "long_above, long_input and long_output must be set together, and can only raise prices that are above 0"
	}
	return ""
}
