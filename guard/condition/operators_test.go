package condition

import (
	"fmt"
	"strings"
	"testing"
)

func TestOperators_AreStrict(t *testing.T) {
	for when, want := range map[string]string{
		`args.list == [1, 2]`:      "false",
		`size(args.list) % 2 == 1`: "true",
		`args.flag + 1 > 0`:        "can't do arithmetic on a bool and a number",
		`args.flag == now`:         "can't compare a bool with a time",
		`args.huge == [1]`:         "too large",
		`[1] == args.huge`:         "too large",
		`args.flag in args`:        "a field name must be a string",
	} {
		facts := Facts{Args: mustParse(t, `{"list":[1],"flag":true,"huge":[123456789012345678901234567890]}`)}
		holds, err := NewCache().Begin(&facts).Evaluate(when)

		// A condition that fails counts as true, so that its rule applies.
		if err == nil && fmt.Sprint(holds) != want || err != nil && (!holds || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, %v; want %s", when, holds, err, want)
		}
	}
}
