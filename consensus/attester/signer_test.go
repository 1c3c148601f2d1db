package attester

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/testnet"
)

// hardwareKey is a key in a hardware token, which takes a while to sign and may be pulled out.
type hardwareKey struct {
	*pci.PrivateKey
	unplugged *atomic.Bool
	signed    *atomic.Int64
}

func (k hardwareKey) Sign(message []byte) ([64]byte, error) {
	<-time.After(400 * time.Millisecond) // virtual time
	if k.unplugged.Load() {
		return [64]byte{}, errors.New("no token is present")
	}
	k.signed.Add(1)
	return k.PrivateKey.Sign(message)
}

// TestAsyncSigner_ResumesWhenHardwareTokenReturns: regions sign with tokens. While the token of the origin or of the
// cosigning regions is removed, there is no certificate. Certificates resume without a restart when the token is back.
// The machine is never blocked.
func TestAsyncSigner_ResumesWhenHardwareTokenReturns(t *testing.T) {
	for _, c := range []struct {
		name      string
		unplugged []string // regions
	}{{"the origin's", []string{"a"}}, {"the cosigners'", []string{"b", "c", "d"}}} {
		t.Run(c.name, func(t *testing.T) {
			runFederation(t, 4, true, func(t *testing.T, f *testFederation) {
				unplugged, signed := map[string]*atomic.Bool{}, new(atomic.Int64)
				for name, z := range f.regions {
					unplugged[name] = new(atomic.Bool)
					for _, v := range z.voters {
						v.stop()
						v.wrapKey = func(key *pci.PrivateKey) pci.Signer { return hardwareKey{key, unplugged[name], signed} }
						v.start()
					}
				}

				testnet.Advance(time.Second)
				f.regions["a"].appendAndSeal()
				f.waitUntil(10*time.Second, "a certificate", func() bool { return f.regions["a"].isCertified(1) })
				for _, name := range c.unplugged {
					unplugged[name].Store(true)
				}

				f.regions["a"].appendAndSeal()
				testnet.Advance(time.Minute)
				if f.regions["a"].isCertified(2) {
					t.Fatal("there is a certificate without the tokens")
				}

				for name, z := range f.regions {
					st := z.voters[0].driver.Status()
					if without := unplugged[name].Load(); without != strings.Contains(st.Unsigned, "no token is present") {
						t.Errorf("region %s: without a token: %v, but the status says %q", name, without, st.Unsigned)
					}
				}

				for _, name := range c.unplugged {
					unplugged[name].Store(false)
				}

				took := f.waitUntil(20*time.Second, "a certificate", func() bool { return f.regions["a"].isCertified(2) })

				// Three signatures make a certificate, so the fourth region may still be signing.
				for name, z := range f.regions {
					f.waitUntil(20*time.Second, "a status without an error in region "+name, func() bool {
						return z.voters[0].driver.Status().Unsigned == ""
					})
				}

				t.Logf("certificate %v after the tokens were back; %d signatures", took, signed.Load())
			})
		})
	}
}
