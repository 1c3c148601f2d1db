// Package address extracts and normalizes the host in command-line addresses. It performs no DNS lookups, so different
// names for the same machine remain distinct.
package address

import (
	"net/netip"
	"net/url"
	"path"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// Split returns the host and the path of a URL, of user@host:path, or of a plain host. The host is in lower case,
// without user, port and final dot. The path is clean and begins with a slash.
func Split(address string) (host, file string) {
	if end := strings.IndexAny(address, "?#"); end >= 0 {
		address = address[:end]
	}
	if scheme, rest, _ := strings.Cut(address, ":"); isWeb(scheme) { // clients accept any number of slashes
		address = strings.TrimLeft(rest, "/")
	} else if scheme, rest, found := strings.Cut(address, "://"); found && !strings.Contains(scheme, "/") {
		address = strings.TrimLeft(rest, "/")
	}

	authority, file, _ := strings.Cut(address, "/")
	authority = authority[strings.LastIndexByte(authority, '@')+1:]

	host, port, _ := strings.Cut(authority, ":")
	if bracketed, found := strings.CutPrefix(authority, "["); found {
		host, _, _ = strings.Cut(bracketed, "]")
	} else if strings.Trim(port, "0123456789") != "" { // git@example.com:acme/shop
		file = port + "/" + file
	}

	host = strings.TrimRight(foldHost(unescape(host)), ".")
	if ip, ok := parseIP(host); ok {
		host = ip.String()
	}
	return host, path.Clean("/" + unescape(file))
}

func isWeb(scheme string) bool {
	return strings.EqualFold(scheme, "http") || strings.EqualFold(scheme, "https")
}

// foldHost maps wide letters, other dots and invisible characters as clients do before they look a name up (UTS 46).
func foldHost(host string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '。':
			return '.'
		case unicode.In(r, unicode.Cc, unicode.Cf, unicode.Variation_Selector):
			return -1
		}
		return unicode.ToLower(r)
	}, norm.NFKC.String(host))
}

// Host returns the host of an address, as [Split] does.
func Host(address string) string {
	host, _ := Split(address)
	return host
}

// IsPublicIP reports whether an address names a machine on the internet by its number.
func IsPublicIP(address string) bool {
	ip, ok := parseIP(Host(address))
	return ok && ip.IsGlobalUnicast() && !ip.IsPrivate()
}

func unescape(text string) string {
	if plain, err := url.PathUnescape(text); err == nil {
		return plain
	}
	return text
}

// parseIP also accepts the forms of inet_aton(3), such as 0xcb007107 for 203.0.113.7, because curl and ssh do.
func parseIP(host string) (netip.Addr, bool) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap(), true
	}

	var octets [4]byte
	parts := strings.SplitN(host, ".", len(octets))
	for i, part := range parts {
		width := 1
		if i == len(parts)-1 { // the last number fills the rest
			width = len(octets) - i
		}

		number, err := strconv.ParseUint(part, 0, 8*width)
		if err != nil {
			return netip.Addr{}, false
		}
		for at := i + width - 1; at >= i; at-- {
			octets[at] = byte(number & 0xff)
			number >>= 8
		}
	}

	// A small number is a port or a count.
	return netip.AddrFrom4(octets), octets[0] != 0
}
