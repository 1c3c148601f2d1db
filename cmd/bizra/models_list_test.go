package main

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/agent/models"
)

func TestModelsShowsOnlyTheSpendingOfToday(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it is 1 January 2000
		s := &shownModels{Listing: &models.Listing{}}
		if err := json.Unmarshal([]byte(`{"owners": [
			{"owner": "ada", "days": [{"day": "2000-01-01T00:00:00.000Z", "spent": {"tokens": 12, "cost": 250000}}]},
			{"owner": "bob", "days": [{"day": "1999-12-31T00:00:00.000Z", "spent": {"tokens": 7}}]}]}`), &s.Spending); err != nil {
			t.Fatal(err)
		}

		var out strings.Builder
		s.writeTo(&out)
		if !strings.Contains(out.String(), "today\t12 tokens and $0.25, by ada\n") || strings.Contains(out.String(), "bob") {
			t.Errorf("the output is\n%swant what ada spent today, and nothing of yesterday", &out)
		}
	})
}
