package ntu_test

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"math"
	"testing"

	"github.com/bizra/bizra/governance/ntu"
)

// goldenBits is the SHA-256 of 10,000 states and encoded units. It must be the same on every processor and for every
// GOARCH, GOAMD64 and GOARM64.
const goldenBits = "ec75efa2f16bc904327cb42bf76f8670d1ce72872a336f2753905ccbc0539e80"

func TestGolden(t *testing.T) {
	h := sha256.New()
	seed := uint64(2)
	draw := func() float64 {
		seed = seed*6364136223846793005 + 1442695040888963407
		return float64(seed>>11) / (1 << 53)
	}
	write := func(f float64) {
		var b [8]byte
		binary.BigEndian.PutUint64(b[:], math.Float64bits(f))
		h.Write(b[:])
	}

	for i := range 200 {
		u, err := ntu.New(ntu.Config{Window: 1 + i%ntu.WindowMax, Alpha: draw(), Beta: draw(), Gamma: draw()})
		if err != nil {
			t.Fatal(err)
		}

		for range 50 {
			s, err := u.Observe(float64(draw()*1.2) - 0.1)
			if err != nil {
				t.Fatal(err)
			}
			write(s.Belief)
			write(s.Entropy)
			write(s.Potential)
		}

		b, err := u.MarshalBinary()
		if err != nil {
			t.Fatal(err)
		}
		h.Write(b)
	}

	for _, f := range ntu.DefaultChain().Stationary() {
		write(f)
	}

	if got := hex.EncodeToString(h.Sum(nil)); got != goldenBits {
		t.Errorf("results have hash %s, want %s", got, goldenBits)
	}
}
