package pci

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestPlainLen_EveryByte(t *testing.T) {
	for c := range 256 {
		for at := range 20 {
			text := []byte(strings.Repeat("a", 24))
			text[at] = byte(c)
			want := at
			if isPlain(byte(c)) {
				want = len(text)
			}
			if got := plainLen(text); got != want {
				t.Errorf("byte %#x at %d: %d, want %d", c, at, got, want)
			}
		}
	}
	if n := plainLen([]byte("\x1f ~\x7f\"\\\x80\xff")); n != 0 {
		t.Errorf("%d bytes in front of a control character", n)
	}
}

func TestPlainLen_EveryBytePair(t *testing.T) {
	for at := range 8 {
		for pair := range 1 << 16 {
			text := []byte("123456789\n")
			text[at] = byte(pair)
			text[at+1] = byte(pair >> 8)

			want := slices.IndexFunc(text, func(c byte) bool { return !isPlain(c) })
			if got := plainLen(text); got != want {
				t.Fatalf("plainLen(%q) is %d, want %d", text, got, want)
			}
		}
	}
}

func TestAppendString(t *testing.T) {
	for _, c := range []struct{ s, want string }{
		{"", `""`},
		{"a/b", `"a/b"`},
		{"\"\\\b\f\n\r\t", `"\"\\\b\f\n\r\t"`},
		{"\x00\x1f\x7f", `"\u0000\u001f\u007f"`},
		{"~\u0080é\u2028\uffff", `"~\u0080\u00e9\u2028\uffff"`},
		{"\U00010000\U0010ffff", `"\ud800\udc00\udbff\udfff"`},
		{"a\xffb", `"a\ufffdb"`},
	} {
		if got := string(AppendString(nil, c.s)); got != c.want {
			t.Errorf("%q: %s, want %s", c.s, got, c.want)
		}
	}
}

func TestAppendFloat(t *testing.T) {
	for _, c := range []struct {
		f    float64
		want string
	}{
		{0, "0.0"},
		{math.Copysign(0, -1), "-0.0"},
		{1, "1.0"},
		{-1, "-1.0"},
		{0.1, "0.1"},
		{0.95, "0.95"},
		{1e15, "1000000000000000.0"},
		{9999999999999998, "9999999999999998.0"},
		{1e16, "1e+16"},
		{1e22, "1e+22"},
		{-1.5e16, "-1.5e+16"},
		{1e-4, "0.0001"},
		{0.00012345, "0.00012345"},
		{9.999e-5, "9.999e-05"},
		{1e-5, "1e-05"},
		{1e-7, "1e-07"},
		{-1e-7, "-1e-07"},
		{5e-324, "5e-324"},
		{math.MaxFloat64, "1.7976931348623157e+308"},
		{123456789.125, "123456789.125"},
		{1e100, "1e+100"},
		{math.NaN(), "null"},
		{math.Inf(1), "null"},
		{math.Inf(-1), "null"},
	} {
		if got := string(AppendFloat([]byte("x."), c.f)); got != "x."+c.want {
			t.Errorf("%v: %s, want %s", c.f, got[2:], c.want)
		}
	}
}

func TestAppendFloat_HundredthsUseShortestForm(t *testing.T) {
	for n := 1; n < 200; n++ {
		exact := float64(n) / 100
		for _, f := range []float64{exact, -exact, math.Nextafter(exact, 0), math.Nextafter(exact, 2)} {
			got := string(AppendFloat(nil, f))
			if want := strconv.FormatFloat(f, 'f', -1, 64); strings.TrimSuffix(got, ".0") != want {
				t.Errorf("wrote %s, want %s", got, want)
			}
		}
	}
}

func TestAppendFloat_RoundTrips(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		f := rapid.OneOf(rapid.Float64(), rapid.Float64Range(-1, 1), rapid.Map(rapid.Uint64(), math.Float64frombits)).
			Filter(func(f float64) bool { return !math.IsInf(f, 0) && !math.IsNaN(f) }).Draw(t, "f")
		v, err := Parse(AppendFloat(nil, f), Limits{})
		if err != nil {
			t.Fatal(err)
		}
		if got, ok := v.Float64(); !ok || math.Float64bits(got) != math.Float64bits(f) {
			t.Fatalf("%v reads back as %v from %s", f, got, v.NumberText())
		}

		exponent := strings.Contains(v.NumberText(), "e")
		if small := f != 0 && math.Abs(f) < 1e-4; exponent != (small || math.Abs(f) >= 1e16) || !exponent && !strings.Contains(v.NumberText(), ".") {
			t.Fatalf("%v is written %s", f, v.NumberText())
		}
	})
}
