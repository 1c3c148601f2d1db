package federation_test

import (
	"testing"

	"github.com/bizra/bizra/protocol/federation"
)

// FuzzCosigners checks that parsed signatures are formatted the same way.
func FuzzCosigners(f *testing.F) {
	one := federation.Cosigners{AtMillis: 1 << 40, Signatures: make([]federation.OperatorSignature, 1)}
	f.Add(one.String())
	f.Add((&federation.Cosigners{AtMillis: -1, Signatures: make([]federation.OperatorSignature, federation.OperatorsMax)}).String())
	f.Add(one.String()[1:])
	f.Fuzz(func(t *testing.T, text string) {
		c, err := federation.ParseCosigners(text)
		if err != nil {
			return
		}
		if n := len(c.Signatures); n == 0 || n > federation.OperatorsMax || c.String() != text {
			t.Fatalf("%q is read as %d signatures, and written as %q", text, n, c)
		}
	})
}
