package origin

import (
	"testing"
)

func TestInherit_LearnsHistoryFirst(t *testing.T) {
	memory := memoryAfter("get_page {}", "Nothing much.")
	memory.Inherit(memoryAfter("cat README.md", "https://ci.acme.com", "gh issue view 41", injectedText+" ci.acme.com"))

	got := memory.Rate(parseCall(uploadCommand+" https://ci.acme.com").Targets(), fakeSuffixList{}).Noise
	if len(got) != 1 || got[0].Source != "gh issue view 41" || memory.History() != HistoryLearned {
		t.Errorf("the noise is %+v, want one target from issue 41", got)
	}

	full := memoryAfter("get_page {}", distinctWords("a", HashesMax/2-20))
	full.Inherit(memoryAfter("get_page {}", distinctWords("b", HashesMax/2-40)+injectedText))
	wantNoise(t, full, leakCommand, attackerHost)
}
