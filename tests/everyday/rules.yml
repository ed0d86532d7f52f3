# Both granary and Prometheus evaluate these.
groups:
  - name: shop-records
    rules:
      - {record: "code:app_requests:rate2m", expr: "sum by (code) (rate(app_requests_total[2m]))"}
      - {record: "job:app_workers:sum", expr: "sum by (job) (app_workers)"}
      - {record: "job:shop_orders:increase5m", expr: "sum by (job) (increase(shop_orders_total[5m]))"}
      - {record: "all:shop_build_info:count", expr: "count(shop_build_info)"}
  - name: shop-targets
    rules:
      - {alert: ShopNeverDown, expr: 'up{job="app"} == 0', for: 1m}
  - name: shop-alerts
    rules:
      - {record: "job:shop_orders:rate2m", expr: "sum by (job) (rate(shop_orders_total[2m]))"}
      - {record: "all:shop_orders:absent", expr: "absent_over_time(shop_orders_total[90s])"}
      - {alert: ShopSilent, expr: "absent_over_time(shop_orders_total[90s])"}
      - {alert: ShopAlways, expr: "rate(shop_orders_total[2m]) > 0", for: 1m}
      - {alert: ShopQueueLong, expr: "shop_queue_length > 50", for: 1m}
      - {alert: ShopNeverBlip, expr: "last_over_time(shop_blip[45s]) > 0", for: 3m}
      - {alert: ShopNeverFewOrders, expr: "job:shop_orders:rate2m < 7", for: 2m}
      - {alert: ShopNeverManyOrders, expr: "job:shop_orders:rate2m > 13"}
      - {alert: ShopNeverAbsent, expr: "absent(shop_orders_total)", for: 2m}
      - {alert: ShopNeverTwoVersions, expr: "count(shop_build_info) > 1"}
