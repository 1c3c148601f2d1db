package ntu

import (
	"encoding/binary"
	"errors"
	"math"
	"testing"

	"pgregory.net/rapid"
)

func TestEncoding_RoundTrips(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		u := mustNew(t, drawConfig(t))
		for _, v := range rapid.SliceOfN(rapid.Float64Range(0, 1), 0, 40).Draw(t, "observations") {
			if _, err := u.Observe(v); err != nil {
				t.Fatal(err)
			}
		}

		b, err := u.MarshalBinary()
		if err != nil {
			t.Fatal(err)
		}

		var back Unit
		if err := back.UnmarshalBinary(b); err != nil {
			t.Fatal(err)
		}
		if back.State() != u.State() {
			t.Fatalf("state %+v came back as %+v", u.State(), back.State())
		}

		for range 2 * WindowMax {
			v := rapid.Float64Range(0, 1).Draw(t, "then")
			want, _ := u.Observe(v)
			if got, _ := back.Observe(v); got != want {
				t.Fatalf("then %v gives %+v, want %+v", v, got, want)
			}
		}
	})
}

func TestEncoding_RejectsInvalidData(t *testing.T) {
	u := mustNew(t, Config{Window: 2})
	if _, err := u.Observe(0.5); err != nil {
		t.Fatal(err)
	}

	valid, err := u.MarshalBinary()
	if err != nil {
		t.Fatal(err)
	}

	put := func(at int, f float64) func([]byte) []byte {
		return func(b []byte) []byte {
			binary.BigEndian.PutUint64(b[at:], math.Float64bits(f))
			return b
		}
	}

	for name, change := range map[string]func([]byte) []byte{
		"empty":          func([]byte) []byte { return nil },
		"version":        func(b []byte) []byte { b[0] = 2; return b },
		"window 0":       func(b []byte) []byte { b[1] = 0; return b },
		"window too big": func(b []byte) []byte { b[1] = WindowMax + 1; return b },
		"count":          func(b []byte) []byte { b[2] = 2; return b },
		"trailing":       func(b []byte) []byte { return append(b, 0) },
		"short":          func(b []byte) []byte { return b[:len(b)-1] },
		"weight":         put(3, 0.5),
		"weight NaN":     put(3, math.NaN()),
		"belief":         put(27, 1.5),
		"belief -0":      put(27, math.Copysign(0, -1)),
		"observation":    put(35, math.Inf(1)),
		"observation -0": put(35, math.Copysign(0, -1)),
	} {
		var back Unit
		if err := back.UnmarshalBinary(change(append([]byte(nil), valid...))); !errors.Is(err, ErrFormat) {
			t.Errorf("%s: %v", name, err)
		}
	}

	fresh := mustNew(t, Config{})
	b, err := fresh.MarshalBinary()
	if err != nil {
		t.Fatal(err)
	}
	if err := fresh.UnmarshalBinary(put(27, 0.6)(b)); !errors.Is(err, ErrFormat) {
		t.Errorf("belief of a unit that has seen nothing: %v", err)
	}
}

func FuzzUnmarshalBinary(f *testing.F) {
	for _, c := range []Config{{}, {Window: 1}, {Window: WindowMax, Alpha: 1}} {
		u := mustNew(f, c)
		for i := range 20 {
			b, err := u.MarshalBinary()
			if err != nil {
				f.Fatal(err)
			}
			f.Add(b)
			if _, err := u.Observe(float64(i) / 20); err != nil {
				f.Fatal(err)
			}
		}
	}

	f.Add([]byte{encodingVersion, 1, 2})
	f.Fuzz(func(t *testing.T, b []byte) {
		u := mustNew(t, Config{})
		before := u
		if err := u.UnmarshalBinary(b); err != nil {
			if !errors.Is(err, ErrFormat) || u != before {
				t.Fatalf("UnmarshalBinary: %v, changed %t", err, u != before)
			}
			return
		}

		again, err := u.MarshalBinary()
		if err != nil || string(again) != string(b) {
			t.Fatalf("%x came back as %x, %v", b, again, err)
		}

		for range 2 * WindowMax {
			s, err := u.Observe(0.4)
			if err != nil || !isInUnitInterval(s.Belief) || !isInUnitInterval(s.Entropy) || !isInUnitInterval(s.Potential) {
				t.Fatalf("Observe on a decoded unit = %+v, %v; want a state within [0, 1]", s, err)
			}
		}
	})
}

func BenchmarkMarshal(b *testing.B) {
	u := mustNew(b, Config{Window: 12})
	for i := range 12 {
		if _, err := u.Observe(float64(i) / 12); err != nil {
			b.Fatal(err)
		}
	}

	buffer := make([]byte, 0, headerBytes+WindowMax*valueBytes)
	b.ReportAllocs()
	for b.Loop() {
		encoded, err := u.AppendBinary(buffer)
		if err != nil {
			b.Fatal(err)
		}
		if err := u.UnmarshalBinary(encoded); err != nil {
			b.Fatal(err)
		}
	}
}
