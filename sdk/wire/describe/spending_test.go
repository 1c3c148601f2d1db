package describe

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/sdk/wire"
)

func TestSpentToday_ExcludesEarlierDays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it is 1 January 2000
		var spending wire.Spending
		if err := json.Unmarshal([]byte(`{"owners": [
			{"owner": "ada", "days": [{"day": "2000-01-01T00:00:00.000Z", "spent": {"tokens": 12, "cost": 250000}}]},
			{"owner": "bob", "days": [{"day": "1999-12-31T00:00:00.000Z", "spent": {"tokens": 7}}]}]}`), &spending); err != nil {
			t.Fatal(err)
		}

		if got := strings.Join(SpentToday(&spending), "\n"); got != "12 tokens and $0.25, by ada" {
			t.Errorf("got %q, want what ada spent today, and nothing of yesterday", got)
		}
	})
}
