package pci

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
	"testing"
)

// TestGoldenNumbersAndTimes checks that package strconv still reads and writes numbers in the same way, and that
// package time accepts the same dates. Replicas must agree on both, and a new Go release could change them.
func TestGoldenNumbersAndTimes(t *testing.T) {
	h := sha256.New()
	seed := uint64(5)
	draw := func() uint64 {
		seed = seed*6364136223846793005 + 1442695040888963407
		return seed ^ seed>>29
	}
	for range 5_000 {
		f := math.Float64frombits(draw())
		text := AppendFloat(nil, f)
		h.Write(text)
		again, err := strconv.ParseFloat(string(text), 64)
		if finite := !math.IsNaN(f) && !math.IsInf(f, 0); finite && (err != nil || again != f) {
			t.Fatalf("%x is written as %s and read as %x, %v", f, text, again, err)
		}

		digits := fmt.Sprintf("%d.%de%d", draw()>>40, draw()>>4, int64(draw()>>54)-512) // at least 20 digits, so the number lies between two floats
		if v, err := Parse([]byte(digits), Limits{}); err == nil {
			x, ok := v.Float64()
			fmt.Fprintln(h, math.Float64bits(x), ok)
		} else {
			fmt.Fprintln(h, CodeOf(err))
		}
	}

	days := 0
	for _, year := range []int{
		0, 1, 4, 100, 400, 1582, 1900, 1969, 1970, 1972, 1999, 2000, 2004, 2038, 2100, 2262, 2400, 9999,
	} {
		for month := range 14 {
			for _, day := range []int{0, 1, 28, 29, 30, 31, 32} {
				micros, ok := parseTimestamp(fmt.Sprintf("%04d-%02d-%02dT23:59:%02d.000001Z",
					year, month, day, 59+day%2))
				if ok {
					days++
				}
				fmt.Fprintln(h, micros, ok)
			}
		}
	}

	if days < 400 {
		t.Errorf("%d dates were accepted: the test shows little", days)
	}

	const want = "cf7d8743fa40c6f72ee698cb805205e867f181e9db3185bc5173c7a44ba148d6"
	if got := hex.EncodeToString(h.Sum(nil)); got != want {
		t.Errorf("numbers and times have hash %s, want %s", got, want)
	}
}
