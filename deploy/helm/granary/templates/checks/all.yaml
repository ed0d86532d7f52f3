{{- /* Helm renders deeper files first, so no other template meets wrong values. */ -}}
{{- include "granary.checkValues" . -}}
{{- include "granary.checkCluster" . -}}
