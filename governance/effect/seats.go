package effect

import "slices"

// Seats returns who must sign a call that some rules hold. A different person signs for each seat, and must satisfy all
// of its values of [Rule.By]. There is at least one seat. All rules in format version 1 share one. Rules in version 2
// that name the same approver share theirs.
func Seats(holding []*Rule) (seats [][]string) {
	var shared []string
	var separate []*Rule
	for _, rule := range holding {
		switch {
		case rule.By == "" || rule.Audit:
		case rule.Version2:
			separate = append(separate, rule)
		default:
			shared = append(shared, rule.By)
		}
	}
	if len(shared) > 0 || len(separate) == 0 {
		slices.Sort(shared)
		seats = append(seats, slices.Compact(shared))
	}

	for _, rule := range separate {
		needed := max(rule.Approvers, 1)
		for _, seat := range seats {
			if slices.Contains(seat, rule.By) {
				needed--
			}
		}
		for range needed {
			seats = append(seats, []string{rule.By})
		}
	}
	return seats
}

// PersonOf returns the name under which an approver's owner has one seat. It ignores the case of ASCII letters.
func PersonOf(owner string) string {
	person := []byte(owner)
	for i := range person {
		person[i] = lowerASCII(person[i])
	}
	return string(person)
}
