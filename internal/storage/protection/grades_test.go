package protection

import (
	"testing"
	"time"

	"scstore/internal/api"
)

func TestGrade_IsNoBetterThanTheVerdicts(t *testing.T) {
	boots := api.Verdict{VM: true, Outcome: api.OutcomeTakenOver, Loss: api.LossUnflushed, Boots: true}
	gone := api.Verdict{VM: true, Outcome: api.OutcomeNoCopy, Loss: api.LossEverything}
	stopped, torn, backedUp, attempted := boots, boots, gone, gone
	stopped.Boots, torn.Torn = false, true
	backedUp.Backup, attempted.Backup = &api.LastBackup{At: new(time.Unix(1, 0))}, &api.LastBackup{}
	for name, c := range map[string]struct {
		host, site api.Verdict
		want       api.Grade
	}{
		"it boots at another site":       {boots, boots, api.GradeFailover},
		"a person has to start it":       {stopped, stopped, api.GradeOtherSite},
		"its disks do not fit together":  {torn, torn, api.GradeOtherSite},
		"only its own site has a copy":   {boots, backedUp, api.GradeSameSite},
		"it has a backup":                {backedUp, backedUp, api.GradeBackupOnly},
		"its first backup has not ended": {attempted, attempted, api.GradeNone},
	} {
		if got := gradeOf(c.host, c.site); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
