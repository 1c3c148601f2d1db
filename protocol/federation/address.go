package federation

import (
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
)

const addressSyntaxMessage = "not a multiaddr such as " +
	"/ip4/192.0.2.1/tcp/4420 or /dns4/eu1.example.org/udp/4420/quic-v1: " +
	"expected an /ip4, /ip6, /dns, /dns4 or /dns6 host, followed by /tcp/PORT or /udp/PORT/quic-v1"

// CheckAddresses validates a voter's addresses. There must be at most [AddressesMax], and each must be a dialable
// multiaddr. Because all replicas must agree on the result, it does not use a multiaddr library, whose supported
// protocols change between releases.
func CheckAddresses(addresses []string) error {
	if len(addresses) > AddressesMax {
		return fmt.Errorf("%d addresses exceeds the limit of %d", len(addresses), AddressesMax)
	}

	for _, a := range addresses {
		if len(a) > AddressBytesMax {
			return fmt.Errorf("address %.40q…: longer than %d bytes", a, AddressBytesMax)
		}
		if err := checkAddress(a); err != nil {
			return fmt.Errorf("address %q: %w", a, err)
		}
	}

	return nil
}

// checkAddress returns an error unless a is a multiaddr of the form /PROTOCOL/HOST/tcp/PORT or
// /PROTOCOL/HOST/udp/PORT/quic-v1.
func checkAddress(a string) error {
	if strings.Contains(a, "/p2p/") {
		return errors.New("omit /p2p, because the federation document already contains the node's key")
	}

	// parts[0] is empty, because a multiaddr starts with a slash.
	parts := strings.Split(a, "/")
	isTCP := len(parts) == 5 && parts[3] == "tcp"
	isQUIC := len(parts) == 6 && parts[3] == "udp" && parts[5] == "quic-v1"
	hasTransport := isTCP || isQUIC
	if parts[0] != "" || !hasTransport || !isHost(parts[1], parts[2]) || !isPort(parts[4]) {
		return errors.New(addressSyntaxMessage)
	}
	return nil
}

// isHost reports whether host is valid for a multiaddr protocol such as ip4 or dns. An IP address must be in canonical
// form and have no zone.
func isHost(protocol, host string) bool {
	switch protocol {
	case "ip4", "ip6":
		ip, err := netip.ParseAddr(host)
		if err != nil {
			return false
		}
		matchesProtocol := ip.Is4() == (protocol == "ip4") && !ip.Is4In6()
		return matchesProtocol && ip.Zone() == "" && ip.String() == host
	case "dns", "dns4", "dns6":
		const domainBytesMax = 253
		return matchesAlphabet(host, domainBytesMax, "ABCDEFGHIJKLMNOPQRSTUVWXYZ_"+nameAlphabet)
	default:
		return false
	}
}

// isPort reports whether text is a port from 1 to 65535, in decimal without leading zeros.
func isPort(text string) bool {
	port, err := strconv.ParseUint(text, 10, 16)
	return err == nil && port > 0 && strconv.FormatUint(port, 10) == text
}

const nameAlphabet = "abcdefghijklmnopqrstuvwxyz0123456789.-"

// matchesAlphabet reports whether text has 1 to bytesMax bytes, all of which are in alphabet.
func matchesAlphabet(text string, bytesMax int, alphabet string) bool {
	return text != "" && len(text) <= bytesMax && strings.Trim(text, alphabet) == ""
}
