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

// token is a key in a hardware token, which takes a while to sign and may be pulled out.
type token struct {
	*pci.PrivateKey
	pulled *atomic.Bool
	signed *atomic.Int64
}

func (k token) Sign(message []byte) ([64]byte, error) {
	<-time.After(400 * time.Millisecond) // virtual time
	if k.pulled.Load() {
		return [64]byte{}, errors.New("no token is present")
	}
	k.signed.Add(1)
	return k.PrivateKey.Sign(message)
}

// TestKeysInAToken: regions sign with tokens. While the token of the origin or of the cosigning regions is removed,
// there is no certificate. Certificates resume without a restart when the token is back. The machine is never blocked.
func TestKeysInAToken(t *testing.T) {
	for _, c := range []struct {
		name   string
		pulled []string // regions
	}{{"the origin's", []string{"a"}}, {"the cosigners'", []string{"b", "c", "d"}}} {
		t.Run(c.name, func(t *testing.T) {
			virtual(t, 4, true, func(t *testing.T, f *testFederation) {
				pulled, signed := map[string]*atomic.Bool{}, new(atomic.Int64)
				for name, z := range f.zones {
					pulled[name] = new(atomic.Bool)
					for _, v := range z.voters {
						v.stop()
						v.keys = func(key *pci.PrivateKey) pci.Signer { return token{key, pulled[name], signed} }
						v.start()
					}
				}

				testnet.Advance(time.Second)
				f.zones["a"].seal()
				f.within(10*time.Second, "a certificate", func() bool { return f.zones["a"].certified(1) })
				for _, name := range c.pulled {
					pulled[name].Store(true)
				}

				f.zones["a"].seal()
				testnet.Advance(time.Minute)
				if f.zones["a"].certified(2) {
					t.Fatal("there is a certificate without the tokens")
				}

				for name, z := range f.zones {
					st := z.voters[0].d.Status()
					if without := pulled[name].Load(); without != strings.Contains(st.Unsigned, "no token is present") {
						t.Errorf("region %s: without a token: %v, but the status says %q", name, without, st.Unsigned)
					}
				}

				for _, name := range c.pulled {
					pulled[name].Store(false)
				}

				took := f.within(20*time.Second, "a certificate", func() bool { return f.zones["a"].certified(2) })

				// Three signatures make a certificate, so the fourth region may still be signing.
				for name, z := range f.zones {
					f.within(20*time.Second, "a status without an error in region "+name, func() bool {
						return z.voters[0].d.Status().Unsigned == ""
					})
				}

				t.Logf("certificate %v after the tokens were back; %d signatures", took, signed.Load())
			})
		})
	}
}
