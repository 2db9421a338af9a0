package api

// Grade sums up in one word how well a VM or a volume is protected now.
type Grade string

// The grades, from the best to the worst.
const (
	GradeFailover   Grade = "failover"    // if its site is lost, it continues at another one without anybody's help
	GradeOtherSite  Grade = "other_site"  // another site has a copy, but a person has to act
	GradeSameSite   Grade = "same_site"   // it survives the loss of its host, but not that of its site
	GradeBackupOnly Grade = "backup_only" // only a backup would be left
	GradeNone       Grade = "none"
	GradeDown       Grade = "down" // its host does not answer
)

// GradedVM is a VM with its grade.
type GradedVM struct {
	VM    string `json:"vm"`
	Grade Grade  `json:"grade"`
}
