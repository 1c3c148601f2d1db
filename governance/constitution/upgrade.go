package constitution

import (
	"slices"

	"github.com/bizra/bizra/governance/effect"
)

// Release 0.1.0 had neither the rule [UndeclaredRule] nor its label. A constitution is replicated state, so an upgrade
// can't add them. The label alone shows that operators have applied a policy since, and chose to go without the rule.

// UndeclaredRule is the name of the default rule that requires approval for undeclared tools.
const UndeclaredRule = "undeclared-tool"

// IsFirstDefault reports whether a policy hash is that of the default constitution of 0.1.0, with closed or open
// registration.
func IsFirstDefault(policyHash string) bool {
	return policyHash == "5b4fae6e2577ed3b8eb5e1b273110b1b289af5914f7f6b1b9f745addc193aa2d" ||
		policyHash == "40a99e2d43cff2166feefdfd17ae548d95cd9c89ab37fb1a873493b194c15d67"
}

// HasUndeclaredLabel reports whether the constitution lists the label [effect.Undeclared].
func (c *Constitution) HasUndeclaredLabel() bool {
	_, found := c.Labels[string(effect.Undeclared)]
	return found
}

// WithUndeclaredLabel returns a copy that lists the label [effect.Undeclared].
func (c *Constitution) WithUndeclaredLabel() *Constitution {
	next := *c
	next.Labels = mergeLabels(c.Labels, map[string][]string{string(effect.Undeclared): nil})
	return &next
}

// WithUndeclaredRule returns a copy that has [UndeclaredRule] and its label, as if it had inherited them. A rule with
// that name stays as it is.
func (c *Constitution) WithUndeclaredRule() (*Constitution, error) {
	builtIn, err := Default()
	if err != nil {
		return nil, err
	}
	added := slices.DeleteFunc(builtIn.Rules, func(rule effect.Rule) bool { return rule.Name != UndeclaredRule })

	next := c.WithUndeclaredLabel()
	next.Rules = appendInheritedRules(slices.Clone(c.Rules), added)
	return next, nil
}
