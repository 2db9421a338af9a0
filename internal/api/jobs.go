package api

import (
	"fmt"
	"time"

	"scstore"
	"scstore/internal/api/job"
)

// jobHeader has the id of a job, in a request that begins one. The client has drawn it, so it can
// cancel the job without having heard from the host.
const jobHeader = "Scstore-Job"

// JobMigrate is the kind of the job that moves a VM.
const JobMigrate = "migrate"

// MaxJobWait is the longest time for which one request waits for the end of a job.
const MaxJobWait = time.Minute

// Job is a long piece of work of a host: an import, an export, a snapshot, a rollback, a move, a
// promote, a migration, an evacuation, a departure, an applied plan, doctor or gc.
type Job struct {
	job.Info
	Host    string  `json:"host"` // SITE/HOST that carries it out
	Result  *Result `json:"result,omitempty"`
	Failure *Error  `json:"error,omitempty"`
}

// JobList is the response to a listing, in the order in which the jobs began. The results are
// missing.
type JobList struct {
	Jobs   []Job    `json:"jobs"`
	Silent []string `json:"silent,omitempty"` // hosts as SITE/HOST that did not answer: their jobs are missing
}

// Ended reports whether the job has ended.
func (j *Job) Ended() bool { return j.State != job.Running }

// Err returns why the job failed, or nil.
func (j *Job) Err() error {
	switch {
	case j.Failure != nil:
		return j.Failure.Err()
	case j.State == job.Broken:
		return scstore.Hint(fmt.Errorf("host %s ended during %s %s: %w", j.Host, j.Kind, j.About, scstore.ErrIndeterminate), "check whether the job took effect before you repeat it")
	}
	return nil
}
