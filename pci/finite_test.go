package pci

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/test/kit/check"
)

// strconv.ParseFloat is the reference here. Production code avoids it because it is slow for some numbers.
func TestFitsFloat64_AgreesWithParseFloat(t *testing.T) {
	compare := func(t interface{ Errorf(string, ...any) }, token string) {
		f, _ := strconv.ParseFloat(token, 64)
		if got := fitsFloat64([]byte(token)); got == math.IsInf(f, 0) {
			t.Errorf("finite(%.400s) is %t, and strconv reads %v", token, got, f)
		}
	}

	zeros := strings.Repeat("0", 400)
	for _, token := range []string{
		"0", "-0.0", "0e999999999999999999999", "1e999999999999999999999", "1e-999999999999999999999", "5e-324",
		"1e308", "1e309", "-1E+309",
		"1.7976931348623157e308", "1.7976931348623158e308", "1.7976931348623159e308", "17976931348623157" + zeros[:292],
		"17976931348623159" + zeros[:292],
		overflowDigits[:1] + "." + overflowDigits[1:] + "e308", overflowDigits[:1] + "." + overflowDigits[1:308] + "1e308",
		"0." + zeros + overflowDigits + "e709", "0." + zeros + overflowDigits[:308] + "e709",
		"0." + zeros + "e9999", "1" + zeros, "1" + zeros + "e-100", "1" + zeros + "e-92", "0." + zeros + "1e708",
		"0." + zeros + "1e710",
	} {
		compare(t, token)
	}

	rapid.Check(t, func(rt *rapid.T) {
		token := rapid.StringMatching(`-?(0|[1-9][0-9]{0,30})(\.[0-9]{1,30})?`).Draw(rt, "digits")
		compare(rt, fmt.Sprintf("%se%d", token, rapid.IntRange(270, 330).Draw(rt, "exponent")))
	})
}

// Anyone can send an envelope full of numbers that are slow to convert, and every replica has to decode it.
func TestParse_PathologicalNumbersAreFast(t *testing.T) {
	timeParse := func(number string) time.Duration {
		text := []byte("[" + strings.Repeat(number+",", 45_000/(len(number)+1)) + "0]")
		fastest := time.Hour
		for range 5 {
			began := time.Now()
			if _, err := Parse(text, Limits{}); err != nil {
				t.Fatal(err)
			}
			fastest = min(fastest, time.Since(began))
		}
		return fastest
	}

	baseline := timeParse("0.25")
	for _, hard := range []string{"5e-324", "2.2250738585072011e-308", "1.7976931348623158079e308"} {
		if took := timeParse(hard); check.TooSlow(took, 20*baseline+time.Millisecond) {
			t.Errorf("an envelope of %s takes %v to read, one of 0.25 %v", hard, took, baseline)
		}
	}
}

func TestFitsFloat64_ExtremeExponentDoesNotWrap(t *testing.T) {
	for number, want := range map[string]bool{"10e9223372036854775807": false, "0.1e-9223372036854775808": true} {
		if got := fitsFloat64([]byte(number)); got != want {
			t.Errorf("finite(%s) = %t, want %t", number, got, want)
		}
	}
}
