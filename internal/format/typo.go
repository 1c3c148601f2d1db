package format

// editsMax is enough for two swapped letters.
const editsMax = 2

// IsTypo reports whether at most two insertions, deletions or replacements of a byte turn a into b.
// It compares bytes, and knows no language.
func IsTypo(a, b string) bool { return withinEdits(a, b, editsMax) }

func withinEdits(a, b string, n int) bool {
	switch {
	case a == "" || b == "":
		return len(a)+len(b) <= n
	case a[0] == b[0]:
		return withinEdits(a[1:], b[1:], n)
	}
	return n > 0 && (withinEdits(a[1:], b, n-1) || withinEdits(a, b[1:], n-1) || withinEdits(a[1:], b[1:], n-1))
}
