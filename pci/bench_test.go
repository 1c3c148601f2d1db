package pci

import (
	"testing"
)

func BenchmarkDecode(b *testing.B) {
	wire := nonCanonicalWire(b, mustSign(b, typicalDraft(b), NewKeyFromSeed([32]byte{1})))
	b.SetBytes(int64(len(wire)))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := Decode(wire); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkDecodeCanonical(b *testing.B) {
	wire := mustSign(b, typicalDraft(b), NewKeyFromSeed([32]byte{1})).Canonical()
	b.SetBytes(int64(len(wire)))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := DecodeCanonical(wire); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkVerifyOne(b *testing.B) {
	e := mustSign(b, typicalDraft(b), NewKeyFromSeed([32]byte{1}))
	b.ReportAllocs()
	for b.Loop() {
		if err := e.Verify(); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkVerifyBatch64 verifies 64 signatures of 64 keys. The keys are either new each time or in the cache.
func BenchmarkVerifyBatch64(b *testing.B) {
	envs := make([]*Envelope, 64)
	for i := range envs {
		d := typicalDraft(b)
		d.Nonce[5] = byte(i)
		envs[i] = mustSign(b, d, NewKeyFromSeed([32]byte{byte(i)}))
	}

	for _, keys := range []struct {
		name   string
		verify func([]*Envelope) []error
	}{{"new", VerifyBatch}, {"known", NewVerifier().VerifyBatch}} {
		b.Run(keys.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				for _, err := range keys.verify(envs) {
					if err != nil {
						b.Fatal(err)
					}
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(len(envs)), "ns/signature")
		})
	}
}

func BenchmarkSign(b *testing.B) {
	d, key := typicalDraft(b), NewKeyFromSeed([32]byte{1})
	b.ReportAllocs()
	for b.Loop() {
		if _, err := Sign(d, key); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkGet(b *testing.B) {
	data := typicalDraft(b).Data
	b.ReportAllocs()
	for b.Loop() {
		if _, ok := data.Get("use"); !ok {
			b.Fatal("no such field")
		}
	}
}
