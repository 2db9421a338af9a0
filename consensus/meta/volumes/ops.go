package volumes

import (
	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// op is an operation of this package.
type op interface {
	validate() error
	wire(*subject.Codec) subject.Op
	apply(*State) subject.Result
}

// Ops are the operations of the subject.
var Ops = subject.NewOps(op.validate, op.wire, []subject.Row{
	{Op: CreateVolume{}, Traits: subject.Makes, About: subject.One(func(o CreateVolume) scstore.VolumeID { return o.ID })},
	{Op: CreateImage{}, Traits: subject.Makes, About: subject.One(func(o CreateImage) scstore.VolumeID { return o.ID })},
	{Op: Discard{}, Level: subject.LevelOrigins, About: subject.One(func(o Discard) scstore.VolumeID { return o.ID })},
	{Op: Remove{}, About: subject.One(func(o Remove) scstore.VolumeID { return o.ID })},
	{Op: Forget{}, About: subject.One(func(o Forget) scstore.VolumeID { return o.ID })},
	{Op: OpenFence{}, About: subject.One(func(o OpenFence) scstore.VolumeID { return o.ID })},
	{Op: CommitEpoch{}, Traits: subject.Batchable | subject.Repeatable, About: subject.One(func(o CommitEpoch) scstore.VolumeID { return o.ID })},
	{Op: Resize{}, Traits: subject.Batchable | subject.Repeatable | subject.Makes, About: subject.One(func(o Resize) scstore.VolumeID { return o.ID })},
	{Op: AdmitDisk{}, Traits: subject.Repeatable},
	{Op: Ack{}, Traits: subject.Batchable | subject.Repeatable, About: acked},
	{Op: Complete{}, Traits: subject.Batchable | subject.Repeatable, About: subject.One(func(o Complete) scstore.VolumeID { return o.ID }), Later: "a host that reports one volume; hosts send Ack"},
	{Op: Release{}, Traits: subject.Batchable | subject.Repeatable, About: subject.One(func(o Release) scstore.VolumeID { return o.ID })},
	{Op: SetPlacement{}, About: subject.One(func(o SetPlacement) scstore.VolumeID { return o.ID })},
	{Op: LeaveInSync{}, Traits: subject.Batchable | subject.Repeatable, About: subject.One(func(o LeaveInSync) scstore.VolumeID { return o.ID })},
	{Op: JoinInSync{}, Traits: subject.Batchable | subject.Repeatable, About: subject.One(func(o JoinInSync) scstore.VolumeID { return o.ID })},
	{Op: PutPin{}, Traits: subject.Batchable | subject.Repeatable, About: subject.One(func(o PutPin) scstore.VolumeID { return o.ID })},
	{Op: DropPin{}, Traits: subject.Batchable | subject.Repeatable, About: subject.One(func(o DropPin) scstore.VolumeID { return o.ID })},
	{Op: Intent{}, Traits: subject.Repeatable, About: intended},
	{Op: DropIntent{}, Traits: subject.Repeatable},
	{Op: HandOff{}, Traits: subject.Repeatable, About: handedOff},
	{Op: Cancel{}, Traits: subject.Repeatable},
	{Op: Revoke{}, Traits: subject.Repeatable, About: subject.One(func(o Revoke) scstore.VolumeID { return o.ID })},
	{Op: Promote{}, Traits: subject.Repeatable, About: subject.One(func(o Promote) scstore.VolumeID { return o.ID })},
	{Op: RegisterBranch{}, Traits: subject.Repeatable, About: branched},
	{Op: ReportNoBranch{}, Traits: subject.Batchable | subject.Repeatable,
		About: subject.One(func(o ReportNoBranch) scstore.VolumeID { return o.ID })},
	{Op: Snapshot{}, Traits: subject.Batchable | subject.Repeatable | subject.Makes, About: subject.One(func(o Snapshot) scstore.VolumeID { return o.ID })},
	{Op: DeleteSnapshot{}, About: subject.One(func(o DeleteSnapshot) scstore.VolumeID { return o.ID })},
	{Op: AddRef{}, Traits: subject.Repeatable, Later: "a clone in another group than its base"},
	{Op: DropRef{}, Traits: subject.Repeatable, Later: "a clone in another group than its base"},
	{Op: Rollback{}, Traits: subject.Batchable | subject.Repeatable, Later: "a rollback that copies nothing, by the table's record"},
	{Op: Renew{}, Traits: subject.Batchable | subject.Repeatable, About: subject.NoVolume},
	{Op: TakeOver{}},
	{Op: Freeze{}},
	{Op: Unfreeze{}},
	{Op: Import{}, Traits: subject.Makes},
	{Op: DropImport{}},
	{Op: Forward{}},
	{Op: Activate{}},
	{Op: DropForward{}, Later: "a group with many volumes that have left, once every host knows where they are"},
})

func intended(op subject.Op) []scstore.VolumeID {
	intent, _ := op.(Intent)
	return intent.Volumes
}

func handedOff(op subject.Op) (ids []scstore.VolumeID) {
	handOff, _ := op.(HandOff)
	for _, handed := range handOff.Volumes {
		ids = append(ids, handed.ID)
	}
	return ids
}

func branched(op subject.Op) []scstore.VolumeID {
	register, _ := op.(RegisterBranch)
	return []scstore.VolumeID{register.ID, register.Branch}
}

func acked(op subject.Op) (ids []scstore.VolumeID) {
	if ack, ok := op.(Ack); ok {
		for _, item := range ack.Items {
			ids = append(ids, item.ID)
		}
	}
	return ids
}

// Kind returns the number of the operation in the log.
func (CreateVolume) Kind() subject.OpKind { return 2 }

// Kind returns the number of the operation in the log.
func (CreateImage) Kind() subject.OpKind { return 3 }

// Kind returns the number of the operation in the log.
func (Remove) Kind() subject.OpKind { return 4 }

// Kind returns the number of the operation in the log.
func (Forget) Kind() subject.OpKind { return 5 }

// Kind returns the number of the operation in the log.
func (OpenFence) Kind() subject.OpKind { return 7 }

// Kind returns the number of the operation in the log.
func (CommitEpoch) Kind() subject.OpKind { return 8 }

// Kind returns the number of the operation in the log.
func (Resize) Kind() subject.OpKind { return 9 }

// Kind returns the number of the operation in the log.
func (AdmitDisk) Kind() subject.OpKind { return 23 }

// Kind returns the number of the operation in the log.
func (Ack) Kind() subject.OpKind { return 26 }

// Kind returns the number of the operation in the log.
func (Complete) Kind() subject.OpKind { return 27 }

// Kind returns the number of the operation in the log.
func (Release) Kind() subject.OpKind { return 28 }

// Kind returns the number of the operation in the log.
func (SetPlacement) Kind() subject.OpKind { return 29 }

// Kind returns the number of the operation in the log.
func (LeaveInSync) Kind() subject.OpKind { return 30 }

// Kind returns the number of the operation in the log.
func (JoinInSync) Kind() subject.OpKind { return 31 }

// Kind returns the number of the operation in the log.
func (PutPin) Kind() subject.OpKind { return 32 }

// Kind returns the number of the operation in the log.
func (DropPin) Kind() subject.OpKind { return 33 }

// Kind returns the number of the operation in the log.
func (Intent) Kind() subject.OpKind { return 34 }

// Kind returns the number of the operation in the log.
func (DropIntent) Kind() subject.OpKind { return 35 }

// Kind returns the number of the operation in the log.
func (HandOff) Kind() subject.OpKind { return 36 }

// Kind returns the number of the operation in the log.
func (Cancel) Kind() subject.OpKind { return 37 }

// Kind returns the number of the operation in the log.
func (Revoke) Kind() subject.OpKind { return 38 }

// Kind returns the number of the operation in the log.
func (Promote) Kind() subject.OpKind { return 39 }

// Kind returns the number of the operation in the log.
func (RegisterBranch) Kind() subject.OpKind { return 40 }

// Kind returns the number of the operation in the log.
func (ReportNoBranch) Kind() subject.OpKind { return 41 }

// Kind returns the number of the operation in the log.
func (Snapshot) Kind() subject.OpKind { return 42 }

// Kind returns the number of the operation in the log.
func (DeleteSnapshot) Kind() subject.OpKind { return 43 }

// Kind returns the number of the operation in the log.
func (AddRef) Kind() subject.OpKind { return 44 }

// Kind returns the number of the operation in the log.
func (DropRef) Kind() subject.OpKind { return 45 }

// Kind returns the number of the operation in the log.
func (Rollback) Kind() subject.OpKind { return 46 }

// Kind returns the number of the operation in the log.
func (Renew) Kind() subject.OpKind { return 47 }

// Kind returns the number of the operation in the log.
func (TakeOver) Kind() subject.OpKind { return 48 }

// Kind returns the number of the operation in the log.
func (Freeze) Kind() subject.OpKind { return 49 }

// Kind returns the number of the operation in the log.
func (Unfreeze) Kind() subject.OpKind { return 50 }

// Kind returns the number of the operation in the log.
func (Import) Kind() subject.OpKind { return 51 }

// Kind returns the number of the operation in the log.
func (DropImport) Kind() subject.OpKind { return 52 }

// Kind returns the number of the operation in the log.
func (Forward) Kind() subject.OpKind { return 53 }

// Kind returns the number of the operation in the log.
func (Activate) Kind() subject.OpKind { return 54 }

// Kind returns the number of the operation in the log.
func (DropForward) Kind() subject.OpKind { return 55 }
