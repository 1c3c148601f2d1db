package constitution

// Lint returns a document's problems in source order. There are none if a region could adopt it.
func Lint(text []byte) Problems {
	_, problems := parseConstitution(text)
	_ = problems.sortedErr() // sorts in place
	return problems
}

// Hash returns the policy hash of a document. The error is [Problems].
func Hash(text []byte) (string, error) {
	c, err := Parse(text)
	if err != nil {
		return "", err
	}
	return c.PolicyHash(), nil
}
