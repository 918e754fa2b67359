package control

import "github.com/google/uuid"

// rightsWarningRoutes say beforehand how adding, deleting or restoring a cluster would change who is an admin of every cluster.
func rightsWarningRoutes() []route {
	const deletion = "/clusters/{cluster}/deletion-preview"
	return []route{
		{
			method: "GET", admin: "/tenants/{tenant}/new-cluster-preview", scope: scopeClusters, console: "/new-cluster-preview", role: roleOwner,
			summary: "Find out who would lose rights through a new cluster", handler: noBody(previewNewCluster),
		},
		{
			method: "GET", admin: deletion, scope: scopeClusters, console: deletion, role: roleOwner,
			summary: "Find out whose rights a cluster's deletion or its undo would change", handler: noBody(previewDeletion),
		},
	}
}

type newClusterPreview struct {
	Warning string `json:"warning,omitzero" doc:"Who would no longer be an admin of every cluster."`
}

type deletionPreview struct {
	Warning     string `json:"warning,omitzero" doc:"Who would become an admin of every cluster, or no longer be invited."`
	UndoWarning string `json:"undo_warning,omitzero" doc:"Who would not be an admin of every cluster after an undo."`
	FreesPlace  bool   `json:"frees_place" doc:"The cluster is unused, so an owner's deletion would free its place at once."`
}

func previewNewCluster(c *call) (out newClusterPreview, err error) {
	out.Warning, err = warnOfLostRights(c, uuid.Nil)
	return out, err
}

func previewDeletion(c *call) (deletionPreview, error) {
	c.flushUsage()
	return one[deletionPreview](c, "cluster", `SELECT `+deletionWarning+` AS warning,
		queengate.rights_warning($1, $2, false, $3) AS undo_warning, queengate.may_release_cluster($2) AS frees_place`, c.tenant, c.cluster, c.seesUsers())
}

// warnOfLostRights is about a cluster that is added or restored. The nil UUID stands for one that does not exist yet.
func warnOfLostRights(c *call, cluster uuid.UUID) (string, error) {
	return value[string](c, "", "SELECT queengate.rights_warning($1, $2, false, $3)", c.tenant, optionalID(cluster), c.seesUsers())
}

const deletionWarning = `concat_ws('; ', nullif(queengate.rights_warning($1, $2, true, $3), ''),
	CASE WHEN queengate.invites_newcomers($2) THEN 'single sign-on invites newcomers to this cluster, '
		'and they get no invitation once it is deleted, unless an owner chooses another' END)`

// warnOfDeletion says whose access the deletion of the path's cluster changes.
func warnOfDeletion(c *call) (string, error) {
	return value[string](c, "", "SELECT "+deletionWarning, c.tenant, c.cluster, c.seesUsers())
}

// seesUsers reports whether the caller may learn the addresses of all the tenant's users.
func (c *call) seesUsers() bool { return c.caller.role == roleOwner || c.caller.has(scopeUsers) }
