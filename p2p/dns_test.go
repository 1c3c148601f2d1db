package p2p

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	ma "github.com/multiformats/go-multiaddr"
)

// fakeDNS knows a single name. For other names, it does not answer.
type fakeDNS struct{ lookups int }

func (f *fakeDNS) LookupNetIP(ctx context.Context, family, name string) ([]netip.Addr, error) {
	f.lookups++
	if name != "up.example" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if family == "ip6" {
		return nil, errors.New("no such host")
	}
	return []netip.Addr{netip.MustParseAddr("203.0.114.7"), netip.MustParseAddr("::ffff:203.0.114.8")}, nil
}

// libp2p resolves a peer's names before it dials the IP addresses that it knows, so a slow lookup must not block for
// long.
func TestDNSResolver_TimesOutAndBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := &fakeDNS{}
		n := newDNSResolver(dns)
		resolve := func(address string) (string, time.Duration, error) {
			start := time.Now()
			found, err := n.ResolveDNSComponent(t.Context(), ma.StringCast(address), 10)
			return fmt.Sprint(addrStrings(found)), time.Since(start), err
		}
		if got, _, err := resolve("/dns4/up.example/tcp/4420"); err != nil || got != "[/ip4/203.0.114.7/tcp/4420 /ip4/203.0.114.8/tcp/4420]" {
			t.Errorf("a name that is known: %s, %v", got, err)
		}
		if got, _, err := resolve("/ip4/10.0.0.1/tcp/4420"); err != nil || got != "[/ip4/10.0.0.1/tcp/4420]" {
			t.Errorf("an IP address: %s, %v", got, err)
		}
		if _, _, err := resolve("/dns6/up.example/tcp/4420"); err == nil {
			t.Error("a name without an address of this family was found")
		}

		// A peer has several addresses with the same name, and libp2p resolves each of them in turn.
		if _, took, err := resolve("/dns4/down.example/tcp/4420"); err == nil || took != dnsTimeoutMin {
			t.Errorf("without an answer it took %v: %v", took, err)
		}

		lookups := dns.lookups
		if _, took, err := resolve("/dns4/down.example/udp/4420/quic-v1"); err == nil || took != 0 || dns.lookups != lookups {
			t.Errorf("the same name again took %v: %v", took, err)
		}

		advanceClock(2 * dnsRetryMin)
		if _, took, err := resolve("/dns4/down.example/tcp/4420"); err == nil || took != 2*dnsTimeoutMin {
			t.Errorf("a slow server was given %v: %v", took, err)
		}
	})
}

// ipv4Resolver has no IPv6 address for any name.
type ipv4Resolver struct{}

func (ipv4Resolver) LookupNetIP(_ context.Context, family, _ string) ([]netip.Addr, error) {
	if family == "ip6" {
		return nil, errors.New("no such host")
	}
	return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, nil
}

// A Byzantine voter announces /dns6 with the name of an honest one.
func TestDNSResolver_CachesFailuresByFamily(t *testing.T) {
	r := newDNSResolver(ipv4Resolver{})
	if _, err := r.lookup(t.Context(), "ip6", "voter.example"); err == nil {
		t.Fatal("the IPv6 lookup succeeded, want an error")
	}
	if _, err := r.lookup(t.Context(), "ip4", "voter.example"); err != nil {
		t.Errorf("the IPv4 lookup failed with %q, want an address", err)
	}
}
