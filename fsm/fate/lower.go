package fate

import "sort"

// lower returns the lower-case form of a single code point: i for İ, and σ for every Σ.
func lower(r rune) rune {
	if r < 0x80 {
		if 'A' <= r && r <= 'Z' {
			return r + ('a' - 'A')
		}
		return r
	}

	i := sort.Search(len(lowerRanges), func(i int) bool { return lowerRanges[i].to >= r })
	if i == len(lowerRanges) {
		return r
	}

	m := &lowerRanges[i]
	if r < m.from || (r-m.from)%m.step != 0 {
		return r
	}
	return r + m.delta
}

// isSeparator reports whether a code point separates words: '_', Unicode white space, and U+001C to U+001F, which
// Python considers white space.
func isSeparator(r rune) bool {
	switch {
	case r == '_', r == ' ', '\t' <= r && r <= '\r', 0x1c <= r && r <= 0x1f:
		return true
	case r < 0x80:
		return false
	}

	switch r {
	case 0x85, 0xa0, 0x1680, 0x2028, 0x2029, 0x202f, 0x205f, 0x3000:
		return true
	}
	return 0x2000 <= r && r <= 0x200a
}
