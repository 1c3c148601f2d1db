package fate_test

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"math"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fate"
)

// goldenBits is the SHA-256 of 10,000 verdicts of both rules. It must be the same on every processor and for every
// GOARCH, GOAMD64 and GOARM64.
const goldenBits = "855f338df596e58e415e199c25800228a3feb80817848d02ec18b79f76aa4c4c"

func TestGolden(t *testing.T) {
	h := sha256.New()
	seed := uint64(3)
	draw := func() uint64 {
		seed = seed*6364136223846793005 + 1442695040888963407
		return seed >> 11
	}
	unit := func() float64 { return float64(draw()) / (1 << 53) }
	coin := func() bool { return draw()>>20&1 == 0 }
	vocabulary := []string{"read", "WRITE", "file", "Δοκιμή", "summarize", "x", "ÄNDERE", "δοκιμή"}
	text := func(gap string) string {
		words := make([]string, draw()>>20%5)
		for i := range words {
			words[i] = vocabulary[draw()>>20%uint64(len(vocabulary))]
		}
		return strings.Join(words, gap)
	}

	write := func(f float64) {
		var b [8]byte
		binary.BigEndian.PutUint64(b[:], math.Float64bits(f))
		h.Write(b[:])
	}

	for range 5000 {
		o := fate.Operation{
			Name: text("_"), Undeclared: strings.Fields(text(" ")), Type: text("-"), SNR: unit(), HasSNR: coin(),
			HasExecutionID: coin(), HasTimestamp: coin(), HasTrace: coin(), HasInput: coin(), HasDescription: coin(),
			PIIDetected: coin(), ToxicityDetected: coin(), EthicsViolation: coin(),
		}
		for _, p := range []fate.Policy{
			mustNew(t, fate.Config{}),
			mustNew(t, fate.Config{Rule: fate.Geometric, Weights: [4]float64{unit(), unit(), unit(), unit()}}),
		} {
			v := p.Judge(&o)
			for d := fate.Fidelity; d <= fate.Ethics; d++ {
				write(v.Scores.Of(d))
			}

			write(v.Composite)
			h.Write([]byte{byte(v.Weakest)})
			for _, g := range v.Gaps {
				write(g.Gain)
				write(g.Composite)
				write(g.Least)
				h.Write([]byte(g.String()))
			}
		}
	}

	if got := hex.EncodeToString(h.Sum(nil)); got != goldenBits {
		t.Errorf("verdicts have hash %s, want %s", got, goldenBits)
	}
}
